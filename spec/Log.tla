-------------------------------- MODULE Log --------------------------------
(* What the protocol provides: one log that only grows, and linearizable reads of it. Paxos.tla implements this module, and
   ExactlyOnce.tla builds on it. *)
EXTENDS Integers, Sequences

CONSTANTS Slots, Values, ReadIds

VARIABLES
  proposals,     \* each is [slot, value]. A proposal may be decided at any later time, or never
  log,           \* the decided values. A write is acknowledged only when it is here
  pendingReads,  \* each is [id, floor]. `floor` is the length that the log had when the read began
  lastRead       \* [floor, slot] of the last read that was served. It returned the state after `slot`

logVars == <<proposals, log, pendingReads, lastRead>>

NoRead == [floor |-> 0, slot |-> 0]

LogInit == proposals = {} /\ log = <<>> /\ pendingReads = {} /\ lastRead = NoRead

Propose(slot, value) ==
  /\ proposals' = proposals \cup {[slot |-> slot, value |-> value]}
  /\ UNCHANGED <<log, pendingReads, lastRead>>

Decide(proposal) ==
  /\ proposal.slot = Len(log) + 1
  /\ log' = Append(log, proposal.value)
  /\ UNCHANGED <<proposals, pendingReads, lastRead>>

BeginRead(id) ==
  /\ pendingReads' = pendingReads \cup {[id |-> id, floor |-> Len(log)]}
  /\ UNCHANGED <<proposals, log, lastRead>>

\* Linearizability: a read returns a state that the log had at some time between its beginning and its end.
EndRead(read, slot) ==
  /\ slot \in read.floor .. Len(log)
  /\ pendingReads' = pendingReads \ {read}
  /\ lastRead' = [floor |-> read.floor, slot |-> slot]
  /\ UNCHANGED <<proposals, log>>

LogNext ==
  \/ \E proposal \in proposals : Decide(proposal)
  \/ \E slot \in Slots, value \in Values : Propose(slot, value)
  \/ \E id \in ReadIds : BeginRead(id)
  \/ \E read \in pendingReads, slot \in Slots : EndRead(read, slot)
=============================================================================
