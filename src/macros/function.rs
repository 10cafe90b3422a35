//! The rewrite of one `async fn` into a function that returns a boxed future.

use proc_macro2::{Span, TokenStream};
use quote::{format_ident, quote, quote_spanned};
use syn::{FnArg, Ident, ImplItemFn, Lifetime, Pat, ReturnType, Signature, Type, parse_quote};

use crate::lifetimes;

/// Returns `function` with a boxed result, and one lifetime for all borrows.
pub(crate) fn expand(
    mut function: ImplItemFn,
    of_self: Option<Lifetime>,
) -> syn::Result<ImplItemFn> {
    let signature = &mut function.sig;
    if signature.asyncness.is_none() {
        return Err(syn::Error::new_spanned(&signature.ident, "#[boxed] needs an async fn"));
    }
    if !signature.generics.params.is_empty() {
        let message = "#[boxed] cannot compile a generic function once; box its non-generic part";
        return Err(syn::Error::new_spanned(&signature.generics, message));
    }
    let lifetime = lifetimes::unify(signature, of_self);
    let output = box_output(signature, &lifetime);
    let captures: Vec<_> = signature.inputs.iter_mut().enumerate().map(capture).collect();
    let result = Ident::new("result", Span::mixed_site());
    let statements = &function.block.stmts;
    let body = quote_spanned!(function.block.brace_token.span=> { #(#statements)* });
    // The unreachable `return` fixes the block's type, so that `?` and coercions in the body work
    // as they do in an `async fn`.
    function.block.stmts = parse_quote! {
        ::std::boxed::Box::pin(async move {
            if let ::std::option::Option::Some(#result) = ::std::option::Option::None::<#output> {
                return #result;
            }
            #(#captures)*
            let #result: #output = #body;
            #[allow(unreachable_code)]
            #result
        })
    };
    // An inlined function would build the future in the caller's stack frame, and in its crate.
    function.attrs.push(parse_quote!(#[inline(never)]));
    function.attrs.push(parse_quote!(#[allow(clippy::type_complexity)]));
    Ok(function)
}

/// Replaces `async` with a boxed future that lives for `lifetime`, and returns the future's output.
pub(crate) fn box_output(signature: &mut Signature, lifetime: &Lifetime) -> Type {
    let output = match &signature.output {
        ReturnType::Default => parse_quote!(()),
        ReturnType::Type(_, output) => Type::clone(output),
    };
    signature.asyncness = None;
    signature.output = parse_quote! {
        -> ::std::pin::Pin<::std::boxed::Box<
            dyn ::std::future::Future<Output = #output> + ::std::marker::Send + #lifetime
        >>
    };
    output
}

/// Returns the statement that moves a whole argument into the future. Without it, the block would
/// capture only the fields that it uses, and a guard would be dropped before the first poll.
fn capture((index, argument): (usize, &mut FnArg)) -> TokenStream {
    let argument = match argument {
        FnArg::Receiver(receiver) => {
            let name = receiver.self_token;
            return quote!(let _ = &#name;);
        }
        FnArg::Typed(argument) => argument,
    };
    let pattern = Pat::clone(&argument.pat);
    let name = match &pattern {
        // The name appears in the documentation.
        Pat::Ident(binding) => Ident::new(&binding.ident.to_string(), Span::mixed_site()),
        _ => argument_name(index),
    };
    *argument.pat = parse_quote!(#name);
    match pattern {
        Pat::Ident(_) => quote!(let #pattern = #name;),
        _ => quote!(let #name = #name; let #pattern = #name;),
    }
}

/// Returns a name for the argument at `index` that the function's body cannot refer to.
pub(crate) fn argument_name(index: usize) -> Ident {
    format_ident!("argument_{index}", span = Span::mixed_site())
}
