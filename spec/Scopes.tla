------------------------------- MODULE Scopes -------------------------------
(* The finite scopes in which TLC checks Model.tla. Each says who may do what, and changes only what differs from Default. *)
EXTENDS Quorums, TLC

A == 101
B == 201
C == 301
D == 401
E == 501
NewC == 302  \* replica C with a new disk
W == 901     \* a witness

Ballot(counter, node) == 10000 * counter + node
Majorities(voters) == Configuration(voters, voters \cap {W}, 0)
NotBootstrapped == Configuration({}, {}, 0)

Default == [
  nodes |-> {A, B, C},
  initial |-> Majorities({A, B, C}),    \* the configuration in slot 1, which its voters have learned
  ballots |-> {},                       \* those with which a node may campaign. A leads at Ballot(1, A) from the start
  idle |-> {},                          \* the ballots that propose nothing
  alpha |-> 1,
  lastSlot |-> 2,
  batches |-> 1,                        \* how many different new values each ballot can propose
  pageEnds |-> {},                      \* the slots after which a promise may be split into pages
  partitioned |-> {},                   \* the pairs <<proposer, node>> such that the node receives nothing from the proposer
  mayCrash |-> {},
  learners |-> {A, B, C, D, E, NewC, W}, \* the nodes that learn from others. A leader also learns from its votes
  rounds |-> 0,                         \* the heartbeats of the leader that serves a read
  changes |-> {},                       \* the configurations that may be proposed
  changeSlots |-> 2 .. 99,              \* and the slots for them
  mayLose |-> {},
  mayTruncate |-> {},
  mayInstall |-> {},
  dropSlots |-> 2 .. 99,                \* the slots through which a log may be truncated or skipped
  purges |-> FALSE,
  reaches |-> {}                        \* the situations of Model.tla that must occur
]

TwoLeaders == [ballots |-> {Ballot(2, B)}, learners |-> {}] @@ Default
ThreeLeaders == [ballots |-> {Ballot(2, B), Ballot(3, C)}] @@ TwoLeaders
Rivals == [partitioned |-> {<<A, B>>, <<B, A>>}] @@ TwoLeaders
WithWitness == [nodes |-> {A, B, W}, initial |-> Majorities({A, B, W}), lastSlot |-> 3, mayLose |-> {A}] @@ Default
OneVoter == [initial |-> Majorities({A}), lastSlot |-> 3] @@ Default
Join ==
  [nodes |-> {A, B, W}, changes |-> {Majorities({A, B, W})}, mayLose |-> {A}, mayTruncate |-> {A}, mayInstall |-> {W}] @@ OneVoter
PipelinedJoin == [alpha |-> 2, lastSlot |-> 4, changeSlots |-> {3}, dropSlots |-> {2}] @@ Join

ScopeNamed(name) ==
  CASE name = "two-leaders" -> [learners |-> {A, B, C}, reaches |-> {"a recovered value is chosen"}] @@ TwoLeaders
    [] name = "three-leaders" -> [partitioned |-> {<<A, A>>, <<A, B>>, <<C, B>>}] @@ ThreeLeaders
    [] name = "acceptor-crashes" -> [mayCrash |-> {C}, reaches |-> {"a vote is written and not synced"}] @@ TwoLeaders
    [] name = "leader-crashes" ->
         [ballots |-> {Ballot(2, B), Ballot(3, B)}, mayCrash |-> {B}, batches |-> 2, idle |-> {Ballot(1, A)},
          partitioned |-> {<<B, B>>}, reaches |-> {"a node leads twice"}] @@ TwoLeaders
    [] name = "pipeline" -> [alpha |-> 2, lastSlot |-> 3, reaches |-> {"a later slot is chosen first"}] @@ Rivals
    [] name = "pages" -> [pageEnds |-> {1}] @@ Rivals
    [] name = "flexible-quorums" -> [initial |-> Configuration({A, B, C}, {}, 1)] @@ TwoLeaders
    [] name = "reads" -> [rounds |-> 1, reaches |-> {"a new leader serves a read"}] @@ Rivals
    [] name = "bootstrap" ->
         [nodes |-> {A, B, C, NewC}, initial |-> NotBootstrapped, ballots |-> {Ballot(1, A), Ballot(2, B)}, lastSlot |-> 1,
          mayLose |-> {C}] @@ TwoLeaders
    [] name = "lost-disk" -> [nodes |-> {A, B, C, NewC}, mayLose |-> {C}] @@ TwoLeaders
    [] name = "readmission" ->
         [nodes |-> {A, B, C, NewC}, lastSlot |-> 4, changes |-> {Majorities({A, B, NewC})}, mayLose |-> {A, C},
          changeSlots |-> {3}, learners |-> {B, NewC},
          reaches |-> {"a readmitted voter is needed for a quorum", "a second disk is lost after a readmission"}] @@ Default
    [] name = "readmission-election" ->
         [nodes |-> {A, B, C, NewC}, lastSlot |-> 3, changes |-> {Majorities({A, B, NewC})}, changeSlots |-> {2},
          mayLose |-> {C}, learners |-> {B}, partitioned |-> {<<A, C>>, <<B, A>>},
          reaches |-> {"a readmitted voter is needed to recover a value"}] @@ TwoLeaders
    [] name = "new-voters" ->
         [ballots |-> {Ballot(2, B)}, changes |-> {Majorities({B})}, learners |-> {B}, nodes |-> {A, B},
          reaches |-> {"new voters choose a slot"}] @@ OneVoter
    [] name = "new-voters-reads" ->
         [nodes |-> {A, B}, ballots |-> {Ballot(2, B)}, changes |-> {Majorities({B})}, changeSlots |-> {2}, rounds |-> 1,
          partitioned |-> {<<A, B>>}, reaches |-> {"a read is served by new voters"}] @@ OneVoter
    [] name = "new-quorums" ->
         [changes |-> {Configuration({A, B, C}, {}, size) : size \in 0 .. 3} \cup {Configuration({B, C}, {}, 1)},
          changeSlots |-> {2}, learners |-> {B}, mayLose |-> {A}, reaches |-> {"new voters choose a slot"}] @@ OneVoter
    [] name = "witness" ->
         [mayTruncate |-> {A, W}, mayInstall |-> {W},
          reaches |-> {"only a witness has a write", "a witness has skipped a slot"}] @@ WithWitness
    [] name = "purge" -> [mayTruncate |-> {W}, purges |-> TRUE] @@ WithWitness
    [] name = "snapshots" ->
         [lastSlot |-> 3, mayTruncate |-> {B}, mayInstall |-> {B}, mayCrash |-> {B}, mayLose |-> {A}, learners |-> {B},
          reaches |-> {"a snapshot replaces a slot", "a crash interrupts an installation"}] @@ Default
    [] name = "witness-and-learner" ->
         [nodes |-> {A, B, C, W}, mayInstall |-> {C, W}, dropSlots |-> {2}, learners |-> {C}] @@ WithWitness
    [] name = "witness-joins" -> [reaches |-> {"new voters choose a slot"}] @@ Join
    [] name = "witness-joins-pipeline" -> PipelinedJoin
    [] name = "witness-joins-learner" ->
         [nodes |-> {A, B, C, W}, mayTruncate |-> {}, mayInstall |-> {C, W}, learners |-> {B, W}] @@ PipelinedJoin
    \* The large scopes.
    [] name = "three-leaders-connected" -> [learners |-> {C}] @@ ThreeLeaders
    [] name = "two-crashing" -> [mayCrash |-> {B, C}, partitioned |-> {<<A, B>>}] @@ TwoLeaders
    [] name = "pipeline-pages" -> [alpha |-> 2, lastSlot |-> 3, pageEnds |-> {2}] @@ Rivals
    [] name = "five-voters" -> [nodes |-> {A, B, C, D, E}, initial |-> Configuration({A, B, C, D, E}, {}, 2)] @@ TwoLeaders
    [] name = "reads-connected" -> [rounds |-> 1, learners |-> {A, B}] @@ TwoLeaders
    [] name = "witness-and-leaders" ->
         [ballots |-> {Ballot(2, B)}, partitioned |-> {<<A, B>>}, mayTruncate |-> {W}, mayInstall |-> {W}] @@ WithWitness
    \* For simulation only.
    [] name = "everything" ->
         [nodes |-> {A, B, C, D, NewC, W}, ballots |-> {Ballot(2, B), Ballot(3, A), Ballot(4, B)}, alpha |-> 2, lastSlot |-> 7,
          mayCrash |-> {B}, rounds |-> 2, mayLose |-> {C}, mayTruncate |-> {A, B, C, W}, mayInstall |-> {B, D, NewC, W},
          changes |-> {Majorities({A, B, NewC}), Majorities({A, B, W}), Configuration({A, B, C, D}, {}, 2)},
          reaches |-> {"a recovered value is chosen", "a readmitted voter is needed for a quorum",
                       "a snapshot replaces a slot"}] @@ Default
=============================================================================
