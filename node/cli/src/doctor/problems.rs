//! The node's list of problems, as findings.

use wattle_mesh_core::problems::ProblemKind;
use wattle_node_api::{Diagnosis, NodesReply, ProblemInfo};

use super::Finding;

/// Maximum number of problems that are listed.
const MAX_LISTED: usize = 20;

/// A finding for each of `problems`, except those that another check has examined more closely.
pub(super) fn findings(
    problems: &[ProblemInfo],
    nodes: &NodesReply,
    diagnosis: &Diagnosis,
) -> Vec<Finding> {
    let own = nodes.nodes.iter().find(|node| node.is_self).map(|node| node.id);
    let is_tested = |problem: &ProblemInfo| {
        diagnosis.peers.iter().any(|peer| problem.node.is_some() && peer.node == problem.node)
    };
    let finding = |problem: &ProblemInfo| {
        let kind = ProblemKind::ALL.iter().find(|kind| kind.name() == problem.kind);
        let is_here = problem.node.is_some() && problem.node == own;
        let check = match kind {
            Some(ProblemKind::LowDisk | ProblemKind::WrongClock | ProblemKind::DamagedData)
                if is_here =>
            {
                return None;
            }
            Some(ProblemKind::NodeDown) if is_tested(problem) => return None,
            Some(ProblemKind::Refused | ProblemKind::LostMessages) => return None,
            Some(ProblemKind::Certificate) => "certificate",
            Some(ProblemKind::DuplicateKey | ProblemKind::SiteSplit | ProblemKind::Renewer) => {
                "membership"
            }
            _ => "problems",
        };
        let text = format!("{} ({})", problem.text, problem.id);
        // A silence does not make a certificate or a key valid.
        let counts = problem.needs_action() || check != "problems";
        Some(if problem.is_critical() && counts {
            Finding::problem(check, text, &problem.advice)
        } else {
            Finding::warning(check, text, &problem.advice)
        })
    };

    let mut findings: Vec<Finding> = problems.iter().filter_map(finding).collect();
    if findings.len() > MAX_LISTED {
        let more = findings.split_off(MAX_LISTED);
        let text = format!("and {} more", more.len());
        let remedy = "list them: wattle status --check";
        let has_problem = more.iter().any(|finding| finding.level == super::Level::Problem);
        findings.push(if has_problem {
            Finding::problem("problems", text, remedy)
        } else {
            Finding::warning("problems", text, remedy)
        });
    }
    findings
}
