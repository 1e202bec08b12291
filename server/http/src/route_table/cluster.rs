//! Declares the routes that show and change the cluster: its members, its leader, the *grant pause*
//! (no lock is granted while unknown ones may still be held), and the *token jump* (fencing tokens
//! leap ahead when the nodes may have restarted on old data).
//!
//! The texts in a declaration appear in the OpenAPI document. A route's [`Class`] says how it is
//! treated under load and at shutdown. The leader answers a route, unless `here()` leaves that to
//! the node that is asked. `revised()` documents whether the response has the header
//! `Leasehold-Revision`. [`Mark`] explains the other properties.

use crate::app::Row;
use crate::handlers::{cluster, lift_hold};
use crate::router::{Class, Mark, Route};
use leasehold_access::Permission;
use leasehold_wire::api::{self, Code};

pub(super) fn rows() -> Vec<Row> {
    vec![
        Route::new("GET /v1/cluster", "cluster", Permission::Operate, Class::Read)
            .here()
            .mark(Mark::Diagnosis)
            .about(
                "Cluster status",
                "Returns the status of each member. The responding node asks all others at once; \
                 one that does not answer within a second is `unreachable`. Needs no leader.",
            )
            .gives::<api::Cluster<'_>>()
            .to(cluster::get),
        Route::new(
            "POST /v1/cluster/found",
            "found-cluster",
            Permission::Administer,
            Class::Release,
        )
        .here()
        .mark(Mark::BeforeBootstrap)
        .about(
            "Bootstrap a cluster",
            "Creates a cluster from nodes with `--node-id auto`. Call it once. The responding node \
             and the nodes at the addresses of its `--join` become voters. Refused unless each of \
             them is reachable and empty.",
        )
        .may_take::<api::Empty>()
        .gives::<api::ClusterFounded>()
        .fails([(409, Code::Conflict)])
        .to(cluster::bootstrap),
        Route::new(
            "POST /v1/cluster/confirm-move",
            "confirm-move",
            Permission::Administer,
            Class::Release,
        )
        .here()
        .mark(Mark::BeforeBootstrap)
        .about(
            "Confirm a move of all nodes",
            "Confirms that all nodes with `--node-id auto` have moved to new addresses, which \
             their `--join` lists. Refused while an original node is reachable at an old address. \
             It cannot see one that is stopped or in another network. The action is audited.",
        )
        .may_take::<api::Empty>()
        .gives::<api::MoveConfirmed>()
        .fails([(409, Code::Conflict)])
        .to(cluster::confirm_move),
        Route::new("POST /v1/cluster/add", "add-node", Permission::Administer, Class::Release)
            .revised(false)
            .about(
                "Add a node",
                "Adds a node as a learner, which replicates the log without a vote. The node must \
                 be running at `peer_addr`, without data, under an id that this cluster has never \
                 used. An existing member is left unchanged. The action is audited.",
            )
            .takes::<api::AddNode<'_>>()
            .gives::<api::NodeChanged>()
            .fails([(409, Code::Conflict)])
            .to(cluster::add),
        Route::new(
            "POST /v1/cluster/promote",
            "promote-node",
            Permission::Administer,
            Class::Release,
        )
        .revised(false)
        .about(
            "Promote a learner",
            "Makes a learner a voter once it has caught up. It has no effect on a voter. The \
             action is audited.",
        )
        .takes::<api::ChangeNode<'_>>()
        .gives::<api::NodeChanged>()
        .fails([(404, Code::NotFound), (409, Code::Conflict)])
        .to(cluster::promote),
        Route::new(
            "POST /v1/cluster/remove",
            "remove-node",
            Permission::Administer,
            Class::Release,
        )
        .revised(false)
        .about(
            "Remove a node",
            "Removes a member, even the leader or an unreachable one, if a majority of the \
             remaining voters is reachable. The removed node stops. The action is audited.",
        )
        .takes::<api::ChangeNode<'_>>()
        .gives::<api::NodeChanged>()
        .fails([(404, Code::NotFound), (409, Code::Conflict)])
        .to(cluster::remove),
        Route::new(
            "POST /v1/cluster/transfer",
            "transfer-leadership",
            Permission::Operate,
            Class::Release,
        )
        .revised(false)
        .about(
            "Transfer leadership",
            "Makes another voter the leader. In-flight requests finish first, so it costs clients \
             less than an election. The body may be left out: the voter that has caught up \
             furthest takes over. The action is audited.",
        )
        .may_take::<api::TransferLeadership<'_>>()
        .gives::<api::LeadershipTransferred>()
        .fails([(404, Code::NotFound), (409, Code::Conflict)])
        .to(cluster::transfer),
        Route::new(
            "POST /v1/cluster/lift-hold",
            "lift-hold",
            Permission::Administer,
            Class::Release,
        )
        .revised(false)
        .about(
            "End a grant pause early",
            "Resumes granting locks. After a restore, or when the end of the log may be lost, \
             nothing is granted until every lock that is not on record has expired. End that pause \
             only if all holders have stopped, or a fence guards all that they write. The action \
             is audited.",
        )
        .takes::<api::LiftHold<'_>>()
        .gives::<api::HoldLifted>()
        .to(lift_hold::post),
        Route::new(
            "POST /v1/cluster/token-jump",
            "set-token-jump",
            Permission::Administer,
            Class::Release,
        )
        .mark(Mark::NotWhileDraining)
        .about(
            "Switch the token jump on or off",
            "Sets whether fencing tokens jump ahead after a cold start. With the jump on, the \
             first leader after a cold start raises the tokens by 1,000 for each millisecond since \
             the last change. So nodes that return from an old copy of their data issue no token \
             again. The action is audited.",
        )
        .takes::<api::SetTokenJump<'_>>()
        .gives::<api::TokenJump>()
        .fails([(409, Code::Conflict)])
        .to(cluster::set_token_jump),
    ]
}
