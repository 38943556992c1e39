//! Runs the repository's lint rules for files, layers and links. Each rule is a pure function of
//! the tracked files and has its own module.

mod blobs;
mod columns;
mod commands;
mod finding;
mod flags;
mod headers;
mod layers;
mod links;
mod locks;
mod manual;
mod markdown;
mod outside;
mod ratchet;
mod roles;
mod suites;
mod tree;
mod unrun;
mod upward;

use crate::outcome::{Outcome, Verdict};
use finding::Finding;
use tree::Tree;

type Rule = fn(&Tree) -> Vec<Finding>;

const RULES: &[Rule] = &[
    ratchet::check,
    layers::check,
    upward::check,
    unrun::check,
    suites::check,
    headers::check,
    links::check,
    locks::check,
    manual::check,
    blobs::check,
    columns::check,
    outside::check,
    roles::check,
    flags::check,
    commands::check,
];

pub(crate) fn run() -> Outcome {
    let tree = Tree::of_checkout()?;
    let findings: Vec<Finding> = RULES.iter().flat_map(|rule| rule(&tree)).collect();
    for finding in &findings {
        eprintln!("{finding}");
    }
    println!("{}", manual::summary(&tree));
    println!("tidy: {} files, {} findings", tree.len(), findings.len());
    Ok(Verdict::passed_if(findings.is_empty()))
}
