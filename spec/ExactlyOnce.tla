---------------------------- MODULE ExactlyOnce ----------------------------
(* How the state machine makes a retried command take effect once (S6, S8), on top of the abstract log.

   A client sends its command to any leader, current or deposed, until it has a response or gives up. The stored result expires
   only after that. A proposal of a deposed leader can still be decided at any later time, because S3 may force a later leader
   to propose it again. *)
EXTENDS Log, Rules, FiniteSets

CONSTANTS Commands, LastBallot, LastSlot

AllSlots == 1 .. LastSlot

VARIABLES
  ballot,    \* the highest ballot that has a phase-1 quorum. The leaders of lower ones may not know that
  nextSlot,  \* of each ballot
  retrying,  \* the commands that their clients are still sending
  machine    \* the state machine of one replica: see EmptyMachine

vars == <<logVars, ballot, nextSlot, retrying, machine>>

\* `ballot` is the highest of an applied batch, and `results` are the commands whose results are stored.
EmptyMachine == [appliedThrough |-> 0, ballot |-> 0, results |-> {}, executions |-> [c \in Commands |-> 0]]

\* A batch carries the ballot at which it was first proposed. One of type "expire" advances cluster time past a stored result.
Batches == [type : {"execute", "expire"}, command : Commands, ballot : 1 .. LastBallot]

Init == LogInit /\ ballot = 1 /\ nextSlot = [b \in 1 .. LastBallot |-> 1] /\ retrying = Commands /\ machine = EmptyMachine

\* A new leader begins after the decided slots and after any that phase 1 has reported.
Elect(slot) ==
  /\ ballot < LastBallot /\ slot > Len(log)
  /\ ballot' = ballot + 1
  /\ nextSlot' = [nextSlot EXCEPT ![ballot + 1] = slot]
  /\ UNCHANGED <<logVars, retrying, machine>>

ProposeBatch(batch) ==
  /\ batch.ballot <= ballot /\ nextSlot[batch.ballot] \in Slots
  /\ IF batch.type = "execute"
       THEN batch.command \in retrying
       \* Cluster time advances only at a leader whose heartbeats a quorum confirms.
       ELSE batch.command \notin retrying /\ Rule("S8-cluster-time", batch.ballot = ballot)
  /\ Propose(nextSlot[batch.ballot], batch)
  /\ nextSlot' = [nextSlot EXCEPT ![batch.ballot] = @ + 1]
  /\ UNCHANGED <<ballot, retrying, machine>>

StopRetrying(command) == retrying' = retrying \ {command} /\ UNCHANGED <<logVars, ballot, nextSlot, machine>>

Applied(m, slot) ==
  LET batch == log[slot]
      next == [m EXCEPT !.appliedThrough = slot, !.ballot = Max(@, batch.ballot)]
  IN IF IsOn("S8-superseded") /\ batch.ballot < m.ballot THEN next
     ELSE IF batch.type = "expire" THEN [next EXCEPT !.results = @ \ {batch.command}]
     ELSE IF IsOn("S8-stored-result") /\ batch.command \in m.results THEN next
     ELSE [next EXCEPT !.results = @ \cup {batch.command}, !.executions[batch.command] = @ + 1]

Apply(slot) ==
  /\ slot \in machine.appliedThrough + 1 .. Len(log)
  /\ Rule("S6", slot = machine.appliedThrough + 1)
  /\ machine' = Applied(machine, slot)
  /\ UNCHANGED <<logVars, ballot, nextSlot, retrying>>

Next ==
  \/ \E slot \in Slots : Elect(slot) \/ Apply(slot)
  \/ \E batch \in Batches : ProposeBatch(batch)
  \/ \E command \in retrying : StopRetrying(command)
  \/ \E proposal \in proposals : Decide(proposal) /\ UNCHANGED <<ballot, nextSlot, retrying, machine>>

-----------------------------------------------------------------------------
(* Properties *)

\* A leader acknowledges a command when it has applied its batch, unless a batch of a higher ballot precedes that.
IsAcknowledged(command) ==
  \E slot \in 1 .. machine.appliedThrough :
    /\ log[slot].type = "execute" /\ log[slot].command = command
    /\ \A earlier \in 1 .. slot : log[earlier].ballot <= log[slot].ballot

TakesEffectOnce == \A c \in Commands : machine.executions[c] <= 1 /\ (IsAcknowledged(c) => machine.executions[c] = 1)
=============================================================================
