//! The attribute [`macro@boxed`], which compiles an async body once, in the crate that defines it.
//!
//! The compiler generates the code of a plain `async fn` again in every crate that awaits it, and
//! walks its whole call tree for every proof that a caller is `Send`. A boxed future ends both.

mod function;
mod lifetimes;
mod trait_impl;

#[cfg(test)]
mod tests;

use proc_macro2::TokenStream;
use quote::ToTokens;
use syn::{ImplItem, ItemImpl};

/// Makes an `async fn` return a `BoxFuture`, at the cost of one allocation for each call.
///
/// On a function, the attribute keeps the behavior of `async fn`: nothing runs before the first
/// poll, and the future owns all arguments. The function must not be generic, because the caller
/// would still compile it, and its result must not borrow from an argument.
/// A method that takes a borrowing `self` by value names that lifetime, as in `#[boxed('a)]`.
///
/// On the implementation of an `#[async_trait]` trait, the attribute replaces `#[async_trait]`. It
/// moves each body into an inherent method, because the `where` clause of the trait's method
/// disables the compiler's cache of `Send` proofs (rust-lang/rust#157595).
#[proc_macro_attribute]
pub fn boxed(
    arguments: proc_macro::TokenStream,
    item: proc_macro::TokenStream,
) -> proc_macro::TokenStream {
    expand(arguments.into(), item.into()).unwrap_or_else(syn::Error::into_compile_error).into()
}

fn expand(arguments: TokenStream, item: TokenStream) -> syn::Result<TokenStream> {
    let lifetime = syn::parse2(arguments)?;
    if let Ok(implementation) = syn::parse2::<ItemImpl>(item.clone()) {
        return trait_impl::expand(implementation);
    }
    match syn::parse2(item)? {
        ImplItem::Fn(function) => Ok(function::expand(function, lifetime)?.into_token_stream()),
        other => Err(syn::Error::new_spanned(
            other,
            "#[boxed] applies to an async fn or to the implementation of a trait",
        )),
    }
}
