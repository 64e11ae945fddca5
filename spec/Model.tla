-------------------------------- MODULE Model --------------------------------
(* The whole protocol within one of the scopes of Scopes.tla. Model.cfg selects the scope, and the rule to switch off. *)
EXTENDS Witnesses, Scopes

CONSTANT ScopeName

Scope == ScopeNamed(ScopeName)
IsBootstrapped == Scope.initial # NotBootstrapped
FirstBallot == Ballot(1, A)

\* The constants of the protocol.
ScopeNodes == Scope.nodes
ScopeInitialReplicas == {ReplicaOf(n) : n \in Scope.nodes}
ScopeBallots == Scope.ballots \cup {FirstBallot}
ScopeAlpha == Scope.alpha
ScopeLastSlot == Scope.lastSlot
ScopeMayCrash == Scope.mayCrash
ScopeWitnessNodes == Scope.nodes \cap {W}

BatchesOf(b) == {Batch(10 * b + i) : i \in 1 .. Scope.batches}
Changes == {[c EXCEPT !.replaces = s] : c \in Scope.changes, s \in Slots}
InitialConfigurations ==
  {Majorities(voters) : voters \in {v \in SUBSET Nodes : Cardinality(v) = Cardinality({ReplicaOf(n) : n \in v})}}
Values == {NoOp} \cup UNION {BatchesOf(b) : b \in Ballots} \cup Changes \cup InitialConfigurations
Pages == {<<1, LastSlot>>} \cup UNION {{<<1, s>>, <<s + 1, LastSlot>>} : s \in Scope.pageEnds}

\* The state just after the bootstrap.
Bootstrapped ==
  LET voters == Scope.initial.voters
      contents == [EmptyLog EXCEPT !.promised = FirstBallot, !.chosenThrough = 1, !.entries[1] = ChosenEntry(Scope.initial)]
  IN /\ disk = [n \in Nodes |-> IF n \in voters THEN contents ELSE EmptyLog]
     /\ memory = disk
     /\ outbox = [n \in Nodes |-> {}]
     /\ write = [n \in Nodes |-> NoWrite]
     /\ proposer = [n \in Nodes |-> IF n = A THEN [ballot |-> FirstBallot, inFlight |-> <<>>] ELSE NoProposer]
     /\ reads = {}
     /\ messages = {Prepare(FirstBallot)} \cup {Promise(n, FirstBallot, 1, LastSlot, 0, {}) : n \in voters}
     /\ announced = [b \in Ballots |-> IF b = FirstBallot THEN 1 ELSE 0]
     /\ round = [b \in Ballots |-> 0]
     /\ answered = [b \in Ballots |-> [n \in Nodes |-> 0]]
     /\ log = <<Scope.initial>>
     /\ configurations = <<[slot |-> 1, value |-> Scope.initial]>>
     /\ lastRead = [floor |-> 0, slot |-> 0]
     /\ lost = {}
     /\ state = [n \in Nodes |-> IF n \in voters THEN 1 ELSE 0]
     /\ bounds = {}
     /\ skippable = 0

ModelInit == IF IsBootstrapped THEN Bootstrapped ELSE Init

-----------------------------------------------------------------------------
(* The conditions beside each action apply the scope, and leave out steps that only repeat others or add a copy. *)

\* A node with a new disk starts when the previous disk of its replica is lost.
Running == {n \in Nodes \ lost : n - 1 \in Nodes => n - 1 \in lost}

\* True if n votes in slot s, or may come to.
MayVoteIn(n, s) ==
  \/ s = 1 \/ s > Len(log) + Alpha
  \/ CountVotes(ConfigurationOf(s, Len(log)), {n}) > 0

Hears(n, b) == <<OwnerOf(b), n>> \notin Scope.partitioned

HasAnswered(n, b, page) ==
  /\ memory[n].promised = b
  /\ \E m \in messages \cup outbox[n] \cup write[n].replies :
       m.type = "promise" /\ m.from = n /\ m.ballot = b /\ m.throughSlot >= page[2] /\ m.fromSlot <= page[1]

ProposerStep(n) ==
  LET b == proposer[n].ballot
  IN \/ \E new \in Scope.ballots \ {b} : Campaign(n, new)
     \/ /\ b # 0 /\ b \notin Scope.idle
        /\ \E s \in memory[n].chosenThrough + 1 .. Min(NextSlot(n), LastSlot) :
             \/ \E value \in {e.value : e \in ReportedIn(b, s)} : ProposeReported(n, s, value)
             \/ s > 1 /\ \E value \in BatchesOf(b) : ProposeNew(n, s, value)
             \/ s = 1 /\ \E c \in InitialConfigurations : c.voters = {page.from : page \in PagesFor(b, 1)} /\ Bootstrap(n, c)

\* With a single leader, only new voters need to promise, and accepting a slot that is already decided only adds a copy.
AcceptorStep(n) ==
  \/ \E b \in Ballots, page \in Pages :
       /\ (Scope.ballots = {} => MayVoteIn(n, Min(LastSlot, Len(log) + Alpha))) = TRUE
       /\ Hears(n, b) /\ ~HasAnswered(n, b, page) /\ OnPrepare(n, b, page[1], page[2])
  \/ \E m \in Accepts :
       /\ Hears(n, m.ballot) /\ memory[n].entries[m.slot] # [ballot |-> m.ballot, value |-> m.value]
       /\ (MayVoteIn(n, m.slot) /\ (Scope.ballots = {} => m.slot > Len(log))) = TRUE
       /\ OnAccept(n, m.ballot, m.slot, m.value)

LearnerStep(n) ==
  LET s == memory[n].chosenThrough + 1
  IN /\ s <= LastSlot
     /\ \/ \E m \in Accepts : m.slot = s /\ LearnFromVotes(n, m.ballot, s, m.value)
        \/ /\ n \in Scope.learners
           /\ \/ \E b \in Ballots : LearnFromLeader(n, b, s)
              \/ \E value \in {disk[peer].entries[s].value : peer \in Nodes} : LearnFromPeer(n, s, value)

DiskStep(n) ==
  /\ n \in MayCrash
  /\ \/ (memory[n] # disk[n] \/ outbox[n] # {}) = TRUE /\ BeginWrite(n)
     \/ outbox[n] # {} /\ ReplyWithoutWrite(n)
     \/ Sync(n) \/ Crash(n) \/ CrashAcceptor(n)

\* Reads do not affect each other, so one is enough, and only its leader needs to send heartbeats.
ReadStep(n) ==
  /\ Scope.rounds > 0 /\ lastRead.slot = 0
  /\ \/ /\ proposer[n].ballot # 0 /\ \A b \in Ballots \ {proposer[n].ballot} : round[b] = 0 /\ \A read \in reads : read.ballot # b
        /\ \/ reads = {} /\ OnRead(n, 1)
           \/ round[proposer[n].ballot] < Scope.rounds /\ BeginRound(n)
     \/ \E b \in Ballots : Hears(n, b) /\ answered[b][n] < round[b] /\ OnHeartbeat(n, b, round[b])
     \/ \E read \in reads, s \in Slots : OwnerOf(read.ballot) = n /\ ServeRead(read, s)

DropSlots == Slots \cap Scope.dropSlots

TruncationStep(n) ==
  \/ n \in Scope.mayTruncate /\ Flush(n, disk[n].chosenThrough)
  \/ /\ n \in Scope.mayTruncate
     /\ \E s \in DropSlots : IF Scope.purges THEN Purge(n, s) ELSE Truncate(n, s)
  \/ /\ WitnessNodes # {}
     /\ \E s \in DropSlots : \/ proposer[n].ballot # 0 /\ ComputeBound(n, s)
                             \/ s > skippable /\ n \notin WitnessNodes /\ OfferSkip(n, s)
  \/ /\ n \in Scope.mayInstall
     /\ \/ \E s \in 1 .. state[n] - 1 : InstallSnapshot(n, s)
        \/ \E s \in DropSlots : s > memory[n].chosenThrough /\ (InstallSnapshot(n, s) \/ Skip(n, s) \/ FinishInstall(n, s))

Next ==
  LossesAreTolerable = TRUE /\ \E n \in Running :
    \/ /\ ProposerStep(n) \/ AcceptorStep(n) \/ LearnerStep(n) \/ DiskStep(n) \/ ReadStep(n)
       /\ UNCHANGED <<lost, witnessVars>>
    \/ \E c \in Changes : /\ log # <<>> /\ [c EXCEPT !.replaces = 0] # [LatestKnownTo(n).value EXCEPT !.replaces = 0]
                          /\ NextSlot(n) \in Scope.changeSlots /\ ProposeMembers(n, NextSlot(n), c)
    \/ n \in Scope.mayLose /\ LoseDisk(n) /\ UNCHANGED witnessVars
    \/ TruncationStep(n)

-----------------------------------------------------------------------------
(* The protocol implements the abstract log. *)

Abstract == INSTANCE Log WITH
  ReadIds <- {1},
  proposals <- {[slot |-> m.slot, value |-> m.value] : m \in Accepts},
  pendingReads <- {[id |-> read.id, floor |-> read.floor] : read \in reads}

\* The first disjunct implies the last, and is much quicker to evaluate.
ImplementsLog == [][UNCHANGED <<Accepts, log, reads, lastRead>> \/ Abstract!LogNext \/ UNCHANGED Abstract!logVars]_vars

-----------------------------------------------------------------------------
(* A scope in which nothing interesting happens would satisfy every property. So TLC reports the situations that occur. *)

Chosen == {m \in Accepts : IsChosen(m)}

Occurs(situation) ==
  CASE situation = "a recovered value is chosen" ->
         \E m \in Chosen : m.value.type = "batch" /\ m.value \notin BatchesOf(m.ballot)
    [] situation = "a vote is written and not synced" ->
         \E n \in MayCrash : (\E m \in write[n].replies : m.type = "accepted") /\ memory[n].entries # disk[n].entries
    [] situation = "a later slot is chosen first" -> \E m \in Chosen : m.slot > 2 /\ \A other \in Chosen : other.slot = m.slot
    [] situation = "a new leader serves a read" -> lastRead.floor > 1 /\ round[FirstBallot] = 0
    [] situation = "a readmitted voter is needed for a quorum" ->
         \E m \in Chosen : ~IsPhase2Quorum(VotersFor(m.slot, m.value), VotesFor(m.ballot, m.slot) \ {NewC})
    [] situation = "a readmitted voter is needed to recover a value" ->
         \E m \in Chosen : /\ m.value.type = "batch" /\ m.value \notin BatchesOf(m.ballot)
                           /\ {page.from : page \in PagesFor(m.ballot, m.slot)} = {B, NewC}
    [] situation = "new voters choose a slot" ->
         \E m \in Chosen : m.slot > 1 /\ VotesFor(m.ballot, m.slot) \ Scope.initial.voters # {}
    [] situation = "a node leads twice" -> Cardinality({m.ballot : m \in Chosen}) > 1
    [] situation = "a crash interrupts an installation" -> \E n \in MayCrash : state[n] > memory[n].chosenThrough
    [] situation = "a read is served by new voters" -> lastRead.slot > 1 /\ Len(configurations) > 1
    [] situation = "a second disk is lost after a readmission" -> Cardinality(lost) = 2 /\ LossesAreTolerable
    [] situation = "only a witness has a write" -> \E s \in DOMAIN log : {n \in Nodes \ lost : Holds(n, s)} = {W}
    [] situation = "a witness has skipped a slot" -> disk[W].installedThrough > 1
    [] situation = "a snapshot replaces a slot" -> \E n \in Nodes : disk[n].installedThrough > 1

\* Each worker of TLC remembers in register 1 what it has reported.
ASSUME TLCSet(1, {})
ReportSituations ==
  \A situation \in Scope.reaches \ TLCGet(1) :
    Occurs(situation) => PrintT(<<"reached", situation>>) /\ TLCSet(1, TLCGet(1) \cup {situation})
ASSUME \A situation \in Scope.reaches : PrintT(<<"expected", situation>>)
=============================================================================
