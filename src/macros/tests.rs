//! Tests of the generated signatures. `base/types/boxed_future.rs` tests the generated behavior.

use proc_macro2::TokenStream;
use quote::quote;

fn expanded(item: TokenStream) -> String {
    super::expand(quote!(), item).unwrap().to_string().replace(' ', "")
}

#[test]
fn a_function_gets_one_lifetime_and_no_where_clause() {
    let code = expanded(quote!(
        async fn read(&self, key: Key<'_>, out: &mut Page<'_>, test: Box<dyn Fn(&u8)>) {}
    ));

    let arguments = "&'futureself,key:Key<'future>,out:&'futuremutPage<'_>,test:Box<dynFn(&u8)>";
    assert!(code.contains(&format!("fnread<'future>({arguments})")), "{code}");
    assert!(!code.contains("where"), "{code}");
}

#[test]
fn the_body_of_a_trait_method_has_no_where_clause() {
    let code = expanded(quote!(
        impl Sink for File {
            async fn send(&self, line: &str) {
                body();
            }
        }
    ));

    let (forwarder, inherent) = code.split_once("implFile").unwrap();
    assert!(forwarder.contains("where") && !forwarder.contains("body()"), "{forwarder}");
    assert!(inherent.contains("body()") && !inherent.contains("where"), "{inherent}");
}

#[test]
fn a_generic_function_is_rejected() {
    let error = super::expand(
        quote!(),
        quote!(
            async fn read<T>(value: T) {}
        ),
    );

    assert!(error.unwrap_err().to_string().contains("generic function"));
}
