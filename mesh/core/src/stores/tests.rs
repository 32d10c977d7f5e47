//! Tests of the rules about stores.
