//! Runs the repository's lint rules for files, wording and links. Each rule is a pure function of
//! the tracked files and has its own module.

mod blobs;
mod columns;
mod commands;
mod finding;
mod flags;
mod headers;
mod layers;
mod leftovers;
mod links;
mod locks;
mod manual;
mod markdown;
mod names;
mod outside;
mod pointers;
mod ratchet;
mod roles;
mod suites;
mod titles;
mod tree;
mod unrun;
mod upward;
mod whitespace;
mod words;

use crate::outcome::{Outcome, Verdict};
use finding::Finding;
use tree::Tree;

type Rule = fn(&Tree) -> Vec<Finding>;

const RULES: &[Rule] = &[
    ratchet::check,
    leftovers::check,
    names::check,
    layers::check,
    upward::check,
    unrun::check,
    suites::check,
    headers::check,
    links::check,
    locks::check,
    titles::check,
    manual::check,
    blobs::check,
    whitespace::check,
    columns::check,
    outside::check,
    roles::check,
    flags::check,
    words::check,
    pointers::check,
    commands::check,
];

pub(crate) fn run() -> Outcome {
    let tree = Tree::of_checkout()?;
    let findings: Vec<Finding> = RULES.iter().flat_map(|rule| rule(&tree)).collect();
    for finding in &findings {
        eprintln!("{finding}");
    }
    println!("{}", ratchet::listing(&tree));
    println!("{}", commands::summary(&tree));
    println!("{}", manual::summary(&tree));
    println!("tidy: {} files, {} findings", tree.len(), findings.len());
    Ok(Verdict::passed_if(findings.is_empty()))
}
