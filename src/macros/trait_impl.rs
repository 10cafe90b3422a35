//! The rewrite of a trait implementation into inherent methods and forwarders to those methods.

use proc_macro2::TokenStream;
use quote::{format_ident, quote};
use syn::{FnArg, Ident, ImplItem, ImplItemFn, ItemImpl, parse_quote};

use crate::{function, lifetimes};

/// Moves the body of each async method of `implementation` into an inherent method.
pub(crate) fn expand(mut implementation: ItemImpl) -> syn::Result<TokenStream> {
    let Some(name) = implementation.trait_.as_ref().and_then(|(_, path, _)| path.segments.last())
    else {
        let message = "#[boxed] applies to single functions of an inherent impl";
        return Err(syn::Error::new_spanned(&implementation.self_ty, message));
    };
    let trait_name = name.ident.to_string().to_lowercase();
    let mut bodies = Vec::new();
    for item in &mut implementation.items {
        if let ImplItem::Fn(method) = item
            && method.sig.asyncness.is_some()
        {
            let mut body = method.clone();
            body.sig.ident = format_ident!("{}_as_{trait_name}", method.sig.ident);
            forward(method, &body.sig.ident);
            bodies.push(function::expand(body, None)?);
        }
    }
    let (generics, _, bounds) = implementation.generics.split_for_impl();
    let (attributes, self_type) = (&implementation.attrs, &implementation.self_ty);
    Ok(quote! {
        #implementation

        #(#attributes)*
        impl #generics #self_type #bounds { #(#bodies)* }
    })
}

/// Gives `method` the signature of its trait, and a body that only calls `target`.
fn forward(method: &mut ImplItemFn, target: &Ident) {
    let lifetime = lifetimes::match_async_trait(&mut method.sig);
    function::box_output(&mut method.sig, &lifetime);
    let arguments = method.sig.inputs.iter_mut().enumerate().map(|(index, argument)| {
        let name = match argument {
            FnArg::Receiver(receiver) => return Ident::from(receiver.self_token),
            FnArg::Typed(argument) => &mut argument.pat,
        };
        let replacement = function::argument_name(index);
        **name = parse_quote!(#replacement);
        replacement
    });
    let arguments: Vec<Ident> = arguments.collect();
    // A lint that the body expects does not occur in the forwarder.
    method.attrs.retain(|attribute| !attribute.path().is_ident("expect"));
    method.block = parse_quote!({ Self::#target(#(#arguments),*) });
}
