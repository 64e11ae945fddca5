------------------------------ MODULE Quorums ------------------------------
(* Who votes, with what, and how many votes are enough (packages/log/paxos/src/configuration.ts). *)
EXTENDS Rules, FiniteSets

(* A node is one incarnation of a replica, that is, one data directory. It is written as a number: node 302 is the second
   incarnation of replica 3. Ballot 40302 is (counter 4, node 302), so ballots compare as numbers. 0 is no ballot. *)
ReplicaOf(node) == node \div 100
OwnerOf(ballot) == ballot % 10000

(* The values of the log. `voters` includes the witnesses that vote, and `witnesses` also those that are still learners.
   `replaces` is the slot of the previous configuration. An `acceptQuorum` of 0 means a majority. *)
NoOp == [type |-> "no-op"]
Batch(id) == [type |-> "batch", id |-> id]
Configuration(voters, witnesses, acceptQuorum) ==
  [type |-> "configuration", voters |-> voters, witnesses |-> witnesses, acceptQuorum |-> acceptQuorum, replaces |-> 0]

Majority(c) == Cardinality(c.voters) \div 2 + 1
Phase2Size(c) == IF c.acceptQuorum = 0 THEN Majority(c) ELSE c.acceptQuorum

\* Every phase-1 quorum intersects every phase-2 quorum.
Phase1Size(c) ==
  IF c.acceptQuorum > 0 /\ IsOn("S5-intersection") THEN Cardinality(c.voters) - c.acceptQuorum + 1 ELSE Majority(c)

\* S5: a vote counts only if the configuration lists the incarnation that cast it.
CountVotes(c, nodes) ==
  IF IsOn("S5-incarnation")
    THEN Cardinality(c.voters \cap nodes)
    ELSE Cardinality({voter \in c.voters : \E n \in nodes : ReplicaOf(n) = ReplicaOf(voter)})

IsPhase1Quorum(c, nodes) == CountVotes(c, nodes) >= Phase1Size(c)
IsPhase2Quorum(c, nodes) == CountVotes(c, nodes) >= Phase2Size(c)

TolerableDiskLosses(c) == Min(Phase2Size(c) - 1, Cardinality(c.voters) - Phase1Size(c))
=============================================================================
