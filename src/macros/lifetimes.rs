//! Names for the elided lifetimes of a signature, which a boxed future must not outlive.

use proc_macro2::Span;
use syn::visit_mut::{self, VisitMut};
use syn::{Lifetime, ParenthesizedGenericArguments, Receiver, Signature, TypeReference};
use syn::{TypeBareFn, parse_quote};

/// Gives all borrows of the arguments one lifetime, and returns the lifetime of the future.
/// `of_self` is the lifetime of a borrowing `Self`, which the future must not outlive either.
pub(crate) fn unify(signature: &mut Signature, of_self: Option<Lifetime>) -> Lifetime {
    if name_elided(signature, Naming::Shared).is_empty() {
        return of_self.unwrap_or_else(|| parse_quote!('static));
    }
    signature.generics = parse_quote!(<'future>);
    signature.generics.where_clause = of_self.map(|outer| parse_quote!(where #outer: 'future));
    parse_quote!('future)
}

/// Declares the lifetimes and bounds that `#[async_trait]` gave the method in its trait, and
/// returns the lifetime of the future.
pub(crate) fn match_async_trait(signature: &mut Signature) -> Lifetime {
    let names = name_elided(signature, Naming::Distinct);
    signature.generics = parse_quote!(<#(#names,)* 'future>);
    signature.generics.where_clause = parse_quote!(where #(#names: 'future,)* Self: 'future);
    parse_quote!('future)
}

enum Naming {
    /// One name for all outermost lifetimes. A lifetime behind a reference stays elided, because it
    /// outlives that reference, and may be invariant.
    Shared,
    /// A name of its own for every lifetime.
    Distinct,
}

/// Names the elided lifetimes of the arguments, and returns one entry for each.
fn name_elided(signature: &mut Signature, naming: Naming) -> Vec<Lifetime> {
    let mut visitor = Elided { naming, names: Vec::new() };
    signature.inputs.iter_mut().for_each(|argument| visitor.visit_fn_arg_mut(argument));
    visitor.names
}

struct Elided {
    naming: Naming,
    names: Vec<Lifetime>,
}

impl Elided {
    fn visit_borrow(&mut self, lifetime: &mut Option<Lifetime>) {
        self.visit_lifetime_mut(lifetime.get_or_insert_with(|| parse_quote!('_)));
    }
}

impl VisitMut for Elided {
    fn visit_lifetime_mut(&mut self, lifetime: &mut Lifetime) {
        if lifetime.ident != "_" {
            return;
        }
        *lifetime = match &self.naming {
            Naming::Shared => parse_quote!('future),
            Naming::Distinct => {
                Lifetime::new(&format!("'borrow{}", self.names.len()), Span::call_site())
            }
        };
        self.names.push(lifetime.clone());
    }

    fn visit_receiver_mut(&mut self, receiver: &mut Receiver) {
        match &mut receiver.reference {
            Some((_, lifetime)) => self.visit_borrow(lifetime),
            None => self.visit_type_mut(&mut receiver.ty),
        }
    }

    fn visit_type_reference_mut(&mut self, reference: &mut TypeReference) {
        self.visit_borrow(&mut reference.lifetime);
        if matches!(self.naming, Naming::Distinct) {
            visit_mut::visit_type_mut(self, &mut reference.elem);
        }
    }

    // The lifetimes in `Fn(&T)` and `fn(&T)` belong to that inner signature.
    fn visit_parenthesized_generic_arguments_mut(&mut self, _: &mut ParenthesizedGenericArguments) {
    }

    fn visit_type_bare_fn_mut(&mut self, _: &mut TypeBareFn) {}
}
