----------------------------- MODULE Membership -----------------------------
(* Changes of members, and lost disks (docs/internals/MEMBERSHIP.md). A replica that has lost its disk returns as another node.
   Its readmission is a change of members like any other: a configuration that lists the new node instead of the old one. *)
EXTENDS Paxos

VARIABLE lost  \* the nodes whose disks are lost. Their messages can still arrive

MembershipInit == PaxosInit /\ lost = {}

LoseDisk(n) == lost' = lost \cup {n} /\ UNCHANGED paxosVars

LatestKnownTo(n) == configurations[IndexAt(memory[n].chosenThrough)]

\* Any configuration may follow any other.
ProposeConfiguration(n, s, c) ==
  /\ memory[n].chosenThrough > 0 /\ c.replaces = LatestKnownTo(n).slot
  /\ ProposeNew(n, s, c)

(* M1: a change is done when a phase-2 quorum of the new voters has on disk everything that earlier configurations have chosen.
   Only then may the old members be stopped, and their lost disks no longer count. A phase-1 quorum can be too small. *)
IsDone(change) ==
  LET informed == {n \in Nodes : disk[n].chosenThrough >= change.slot + Alpha - 1}
  IN change.slot = 1 \/ RuleElse("M1", IsPhase2Quorum(change.value, informed), IsPhase1Quorum(change.value, informed))

\* The last configuration whose change is done, and the later ones.
LiveConfigurations ==
  LET IsLive(i) == \A later \in i + 1 .. Len(configurations) : ~IsDone(configurations[later])
  IN {configurations[i].value : i \in {i \in DOMAIN configurations : IsLive(i)}}

\* The losses that kvd promises to survive.
LossesAreTolerable == lost # {} => \A c \in LiveConfigurations : Cardinality(c.voters \cap lost) <= TolerableDiskLosses(c)

RemainingVoters == UNION {c.voters : c \in LiveConfigurations} \ lost
=============================================================================
