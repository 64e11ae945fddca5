------------------------------- MODULE Paxos -------------------------------
(* The core of kvd's Multi-Paxos (packages/log/paxos): ballots, slots, configurations that take effect after alpha slots, the
   write-ahead log, and read rounds.

   A node decides in memory, and its replies wait in an outbox. A write takes a copy of both, and its sync releases the replies.
   A crash can come between any two of these steps.

   A message stays in `messages` once it is sent. It can be received at any later time, several times, or never. Timeouts,
   probes and nacks only decide when an action is taken, so they are left out. *)
EXTENDS Quorums, Sequences

CONSTANTS
  Nodes,
  InitialReplicas,  \* the replica ids that bootstrap the cluster
  Ballots,
  Alpha,
  LastSlot,
  MayCrash          \* the other nodes sync at once, which keeps a scope small

VARIABLES
  \* Durable:
  disk,            \* of each node: see EmptyLog
  \* Volatile:
  memory,          \* of each node: what its disk will hold after the next write
  outbox,          \* of each node: the replies that wait for the next write
  write,           \* of each node: the write in flight, [contents, replies], or NoWrite
  proposer,        \* of each node: its ballot, and the values that it has proposed in the slots after chosenThrough
  reads,           \* the reads that leaders have received, and not served yet
  \* The network. Of the messages that only carry a growing number, just the highest is kept:
  messages,        \* prepare, promise, accept and accepted
  announced,       \* of each ballot: the chosenThrough in its leader's accepts, heartbeats and notices
  round,           \* of each ballot: the number of its last heartbeat
  answered,        \* of each ballot and node: the last heartbeat that the node has answered
  \* History, which the properties refer to:
  log,             \* the values that any node has learned
  configurations,  \* those among them that took effect, each as [slot, value]. A node uses only those that it has learned
  lastRead         \* see Log.tla

storageVars == <<disk, memory, outbox, write>>
readVars == <<reads, round, answered, lastRead>>
learnedVars == <<announced, log, configurations>>
paxosVars == <<storageVars, readVars, learnedVars, proposer, messages>>

Slots == 1 .. LastSlot
NoEntry == [ballot |-> 0, value |-> NoOp]
ChosenEntry(value) == [ballot |-> -1, value |-> value]
NoWrite == [replies |-> {}]
NoProposer == [ballot |-> 0, inFlight |-> <<>>]

\* Witnesses.tla changes the last two fields. The entries through truncatedThrough stay in the model, but count as deleted.
EmptyLog ==
  [promised |-> 0, entries |-> [s \in Slots |-> NoEntry], chosenThrough |-> 0, truncatedThrough |-> 0, installedThrough |-> 0]

Prepare(b) == [type |-> "prepare", ballot |-> b]
Accept(b, s, value) == [type |-> "accept", ballot |-> b, slot |-> s, value |-> value]
Accepted(n, b, s) == [type |-> "accepted", from |-> n, ballot |-> b, slot |-> s]

\* One page of a promise. `accepted` has the entries in the page's slots above chosenThrough, each as [slot, ballot, value].
Promise(n, b, fromSlot, throughSlot, chosenThrough, accepted) ==
  [type |-> "promise", from |-> n, ballot |-> b, fromSlot |-> fromSlot, throughSlot |-> throughSlot,
   chosenThrough |-> chosenThrough, accepted |-> accepted]

PaxosInit ==
  /\ disk = [n \in Nodes |-> EmptyLog]
  /\ memory = disk
  /\ outbox = [n \in Nodes |-> {}]
  /\ write = [n \in Nodes |-> NoWrite]
  /\ proposer = [n \in Nodes |-> NoProposer]
  /\ reads = {}
  /\ messages = {}
  /\ announced = [b \in Ballots |-> 0]
  /\ round = [b \in Ballots |-> 0]
  /\ answered = [b \in Ballots |-> [n \in Nodes |-> 0]]
  /\ log = <<>>
  /\ configurations = <<>>
  /\ lastRead = [floor |-> 0, slot |-> 0]

-----------------------------------------------------------------------------
(* Configurations *)

\* The position in `configurations` of the last one at or below slot s.
IndexAt(s) ==
  CHOOSE i \in DOMAIN configurations :
    configurations[i].slot <= Max(s, 1) /\ (i = Len(configurations) \/ configurations[i + 1].slot > Max(s, 1))

\* S11: the configuration of slot s, as seen by a node that knows the log through slot `known`.
ConfigurationOf(s, known) == configurations[IndexAt(Min(s - Alpha, known))].value

\* The votes for slot 1 are counted by the configuration that is proposed in it.
VotersFor(s, value) == IF s = 1 THEN value ELSE ConfigurationOf(s, Len(log))

\* A configuration is a no-op unless it replaces the latest one.
TakesEffect(value) ==
  /\ value.type = "configuration"
  /\ value.replaces = IF configurations = <<>> THEN 0 ELSE configurations[Len(configurations)].slot

-----------------------------------------------------------------------------
(* The write-ahead log, and crashes *)

\* S1: node n changes its memory, and the replies wait until that is on disk.
Persist(n, contents, replies) ==
  LET sent == {m \in replies : n \notin MayCrash \/ ~IsOn(CASE m.type = "prepare" -> "S1-prepare"
                                                           [] m.type = "promise" -> "S1-promise"
                                                           [] OTHER -> "S1-accepted")}
  IN /\ memory' = [memory EXCEPT ![n] = contents]
     /\ disk' = IF n \in MayCrash THEN disk ELSE memory'
     /\ outbox' = [outbox EXCEPT ![n] = @ \cup (replies \ sent)]
     /\ messages' = IF sent = {} THEN messages ELSE messages \cup sent
     /\ UNCHANGED write

BeginWrite(n) ==
  /\ write[n] = NoWrite
  /\ write' = [write EXCEPT ![n] = [contents |-> memory[n], replies |-> outbox[n]]]
  /\ outbox' = [outbox EXCEPT ![n] = {}]
  /\ UNCHANGED <<disk, memory, proposer, messages, readVars, learnedVars>>

Sync(n) ==
  /\ write[n] # NoWrite
  /\ disk' = [disk EXCEPT ![n] = write[n].contents]
  /\ messages' = messages \cup write[n].replies
  /\ write' = [write EXCEPT ![n] = NoWrite]
  /\ UNCHANGED <<memory, outbox, proposer, readVars, learnedVars>>

\* Replies need no write if the disk already has what they assert. That a slot is chosen is true without any write.
ReplyWithoutWrite(n) ==
  /\ write[n] = NoWrite
  /\ memory[n].promised = disk[n].promised
  /\ \A s \in disk[n].chosenThrough + 1 .. LastSlot :
       IF s <= memory[n].chosenThrough
         THEN memory[n].entries[s].value = disk[n].entries[s].value
         ELSE memory[n].entries[s] = disk[n].entries[s]
  /\ messages' = messages \cup outbox[n]
  /\ outbox' = [outbox EXCEPT ![n] = {}]
  /\ UNCHANGED <<disk, memory, write, proposer, readVars, learnedVars>>

\* The process dies and restarts, or reloads a log that has failed.
Crash(n) ==
  /\ memory' = [memory EXCEPT ![n] = disk[n]]
  /\ outbox' = [outbox EXCEPT ![n] = {}]
  /\ write' = [write EXCEPT ![n] = NoWrite]
  /\ proposer' = [proposer EXCEPT ![n] = NoProposer]
  /\ UNCHANGED <<disk, messages, readVars, learnedVars>>

\* Chaos testing kills only the acceptor. It forgets what it has not begun to write, while the proposer and the learner go on.
CrashAcceptor(n) ==
  LET written == IF write[n] = NoWrite THEN disk[n] ELSE write[n].contents
      entries == [s \in Slots |-> IF s <= memory[n].chosenThrough THEN memory[n].entries[s] ELSE written.entries[s]]
  IN /\ memory' = [memory EXCEPT ![n].promised = written.promised, ![n].entries = entries]
     /\ outbox' = [outbox EXCEPT ![n] = {}]
     /\ UNCHANGED <<disk, write, proposer, messages, readVars, learnedVars>>

-----------------------------------------------------------------------------
(* Phase 1 *)

\* A proposer promises its own ballot first, so that it never uses a ballot twice.
Campaign(n, b) ==
  /\ OwnerOf(b) = n
  /\ Rule("S2-new-ballot", b > memory[n].promised)
  /\ Persist(n, [memory[n] EXCEPT !.promised = Max(@, b)], {Prepare(b)})
  /\ proposer' = [proposer EXCEPT ![n] = [ballot |-> b, inFlight |-> <<>>]]
  /\ UNCHANGED <<readVars, learnedVars>>

AcceptedIn(contents, fromSlot, throughSlot) ==
  LET slots == {s \in Max(fromSlot, contents.chosenThrough + 1) .. throughSlot : contents.entries[s].ballot > 0}
  IN {[slot |-> s, ballot |-> contents.entries[s].ballot, value |-> contents.entries[s].value] : s \in slots}

OnPrepare(n, b, fromSlot, throughSlot) ==
  LET own == memory[n]
      accepted == AcceptedIn(own, fromSlot, throughSlot)
  IN /\ (proposer[n].ballot = b \/ Prepare(b) \in messages) = TRUE
     /\ Rule("S2-prepare", b >= own.promised)
     /\ Persist(n, [own EXCEPT !.promised = b], {Promise(n, b, fromSlot, throughSlot, own.chosenThrough, accepted)})
     /\ UNCHANGED <<proposer, readVars, learnedVars>>

\* S3: the pages from which the proposer of ballot b can tell what their senders have accepted in slot s. The last page
\* ends at LastSlot, and stands for all later slots too.
PagesFor(b, s) ==
  {m \in messages : /\ m.type = "promise" /\ m.ballot = b
                    /\ IsOn("S3-pages") => Min(s, LastSlot) \in m.fromSlot .. m.throughSlot
                    /\ IsOn("S3-chosen") => m.chosenThrough < s}

\* True if a phase-1 quorum has promised ballot b, and has accepted nothing in slot s above the ballot `limit`.
NothingAbove(limit, b, s) ==
  LET nodes == {m.from : m \in {page \in PagesFor(b, s) : \A e \in page.accepted : e.slot = s => e.ballot <= limit}}
      replicas == {ReplicaOf(n) : n \in nodes}
      known == IF IsOn("S11-promises") THEN memory[OwnerOf(b)].chosenThrough ELSE 1
  IN IF s > 1 THEN IsPhase1Quorum(ConfigurationOf(s, known), nodes)
     \* No incarnations are known before slot 1, so it needs a promise from every initial replica.
     ELSE IF IsOn("S11-bootstrap") THEN InitialReplicas \subseteq replicas
     ELSE 2 * Cardinality(InitialReplicas \cap replicas) > Cardinality(InitialReplicas)

HasPromises(b, s) == NothingAbove(b, b, s)
IsFree(b, s) == NothingAbove(0, b, s)
ReportedIn(b, s) == {e \in UNION {page.accepted : page \in PagesFor(b, s)} : e.slot = s}

-----------------------------------------------------------------------------
(* Phase 2 *)

\* S4: a leader proposes in each slot once, in ascending order.
NextSlot(n) == memory[n].chosenThrough + Len(proposer[n].inFlight) + 1

\* S11: a leader proposes in a slot only when it knows the voters of that slot.
MayProposeIn(n, s) ==
  LET known == memory[n].chosenThrough
  IN /\ proposer[n].ballot # 0 /\ s \in known + 1 .. Min(NextSlot(n), LastSlot)
     /\ Rule("S4-one-value", s = NextSlot(n))
     /\ IF known = 0 THEN s = 1 ELSE Rule("S11-window", s <= known + Alpha)

SendAccept(n, s, value) ==
  /\ messages' = messages \cup {Accept(proposer[n].ballot, s, value)}
  /\ proposer' = [proposer EXCEPT ![n].inFlight = IF s = NextSlot(n) THEN Append(@, value) ELSE @]
  /\ UNCHANGED <<storageVars, readVars, learnedVars>>

\* S3: where the promises report values, the leader proposes the one with the highest ballot.
IsHighestReported(b, s, value) == \E e \in ReportedIn(b, s) : e.value = value /\ NothingAbove(e.ballot, b, s)

ProposeReported(n, s, value) ==
  LET b == proposer[n].ballot
  IN /\ MayProposeIn(n, s)
     /\ RuleElse("S3-highest", IsHighestReported(b, s, value), HasPromises(b, s) /\ \E e \in ReportedIn(b, s) : e.value = value)
     /\ SendAccept(n, s, value)

\* S3: a new value, or a no-op, goes only into a slot in which a phase-1 quorum has reported nothing.
ProposeNew(n, s, value) ==
  /\ MayProposeIn(n, s)
  /\ RuleElse("S3-free", IsFree(proposer[n].ballot, s), HasPromises(proposer[n].ballot, s))
  /\ SendAccept(n, s, value)

\* The initial configuration lists the incarnations that have promised.
Bootstrap(n, c) ==
  /\ c.replaces = 0 /\ {ReplicaOf(voter) : voter \in c.voters} \subseteq InitialReplicas
  /\ c.voters \subseteq {page.from : page \in PagesFor(proposer[n].ballot, 1)}
  /\ ProposeNew(n, 1, c)

OnAccept(n, b, s, value) ==
  LET own == memory[n]
      promised == IF IsOn("S2-raise") THEN Max(own.promised, b) ELSE own.promised
  IN /\ Accept(b, s, value) \in messages
     /\ Rule("S2-accept", b >= own.promised)
     /\ Rule("S3-keep-chosen", s > own.chosenThrough)
     /\ Persist(n, [own EXCEPT !.promised = promised, !.entries[s] = [ballot |-> b, value |-> value]], {Accepted(n, b, s)})
     /\ UNCHANGED <<proposer, readVars, learnedVars>>

VotesFor(b, s) == {n \in Nodes : Accepted(n, b, s) \in messages}

-----------------------------------------------------------------------------
(* Learning *)

(* Node n has learned these values of the slots after its chosenThrough. S4: a leader steps down if one of them is not the value
   that it proposed. Otherwise its followers would take their entries at its ballot for the chosen values. *)
UpdateProposer(n, values) ==
  LET own == proposer[n]
      count == Min(Len(values), Len(own.inFlight))
      hasLost == \E i \in 1 .. count : own.inFlight[i] # values[i]
  IN IF own.ballot = 0 \/ (hasLost /\ IsOn("S4-step-down"))
       THEN proposer' = [proposer EXCEPT ![n] = NoProposer] /\ UNCHANGED announced
       ELSE /\ proposer' = [proposer EXCEPT ![n].inFlight = SubSeq(@, count + 1, Len(@))]
            /\ announced' = [announced EXCEPT ![own.ballot] = memory[n].chosenThrough + Len(values)]

Learn(n, s, value) ==
  /\ s = memory[n].chosenThrough + 1
  /\ Persist(n, [memory[n] EXCEPT !.chosenThrough = s, !.entries[s] = ChosenEntry(value)], {})
  /\ UpdateProposer(n, <<value>>)
  /\ log' = IF s > Len(log) THEN Append(log, value) ELSE log
  /\ configurations' = IF s > Len(log) /\ TakesEffect(value)
                         THEN Append(configurations, [slot |-> s, value |-> value])
                         ELSE configurations
  /\ UNCHANGED readVars

LearnFromVotes(n, b, s, value) ==
  /\ OwnerOf(b) = n /\ Accept(b, s, value) \in messages /\ s = memory[n].chosenThrough + 1
  /\ Rule("S5-quorum", IsPhase2Quorum(VotersFor(s, value), VotesFor(b, s)))
  /\ Learn(n, s, value)

\* S4: a follower's entry is the chosen value only if it has the ballot of the leader that announces the slot.
LearnFromLeader(n, b, s) ==
  LET entry == memory[n].entries[s]
  IN /\ entry.ballot > 0
     /\ Rule("S4-announced", announced[b] >= s)
     /\ Rule("S4-same-ballot", entry.ballot = b)
     /\ Learn(n, s, entry.value)

\* S4: a fetch returns only what a disk records as chosen. The response may arrive after that disk was truncated or lost.
LearnFromPeer(n, s, value) ==
  /\ RuleElse("S4-fetch", \E peer \in Nodes : disk[peer].entries[s] = ChosenEntry(value),
                          \E peer \in Nodes : disk[peer].entries[s].ballot # 0 /\ disk[peer].entries[s].value = value)
  /\ Learn(n, s, value)

-----------------------------------------------------------------------------
(* Reads (S7) *)

OnRead(n, id) ==
  LET b == proposer[n].ballot
      read == [id |-> id, ballot |-> b, lastRound |-> round[b], index |-> memory[n].chosenThrough, floor |-> Len(log)]
  IN /\ b # 0
     /\ reads' = reads \cup {read}
     /\ UNCHANGED <<storageVars, learnedVars, proposer, messages, round, answered, lastRead>>

BeginRound(n) ==
  /\ proposer[n].ballot # 0
  /\ round' = [round EXCEPT ![proposer[n].ballot] = @ + 1]
  /\ UNCHANGED <<storageVars, learnedVars, proposer, messages, reads, answered, lastRead>>

\* The answer needs no write: a promise that is not on disk was never given.
OnHeartbeat(n, b, number) ==
  /\ number \in 1 .. round[b]
  /\ Rule("S7-answer", memory[n].promised <= b)
  /\ answered' = [answered EXCEPT ![b][n] = Max(@, number)]
  /\ UNCHANGED <<storageVars, learnedVars, proposer, messages, reads, round, lastRead>>

\* The read returns the state after slot s. No lower ballot can have chosen slot s + 1, and no higher one had before the round.
ServeRead(read, s) ==
  LET b == read.ballot
      oldestRound == IF IsOn("S7-new-round") THEN read.lastRound + 1 ELSE 1
  IN /\ s \in 1 .. memory[OwnerOf(b)].chosenThrough
     /\ Rule("S7-index", s >= read.index)
     /\ Rule("S7-promises", IsFree(b, s + 1))
     /\ Rule("S7-round", IsPhase2Quorum(ConfigurationOf(s + 1, s), {n \in Nodes : answered[b][n] >= oldestRound}))
     /\ reads' = reads \ {read}
     /\ lastRead' = [floor |-> read.floor, slot |-> s]
     /\ UNCHANGED <<storageVars, learnedVars, proposer, messages, round, answered>>

-----------------------------------------------------------------------------
(* Properties *)

Accepts == {m \in messages : m.type = "accept"}

IsChosen(accept) ==
  /\ accept.slot = 1 \/ (log # <<>> /\ accept.slot <= Len(log) + Alpha)
  /\ IsPhase2Quorum(VotersFor(accept.slot, accept.value), VotesFor(accept.ballot, accept.slot))

\* At most one value is chosen in a slot, and every node that has learned the slot has that value.
Agreement ==
  /\ \A n \in Nodes : \A s \in memory[n].installedThrough + 1 .. memory[n].chosenThrough : memory[n].entries[s].value = log[s]
  /\ LET chosen == {accept \in Accepts : IsChosen(accept)}
     IN \A a \in chosen : /\ a.slot <= Len(log) => a.value = log[a.slot]
                          /\ \A other \in chosen : other.slot = a.slot => other.value = a.value

\* A read reflects every write that could have been acknowledged before it began.
LinearizableReads == lastRead.slot >= lastRead.floor
=============================================================================
