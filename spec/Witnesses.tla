----------------------------- MODULE Witnesses -----------------------------
(* Everything that removes slots from a log: truncation, purges, snapshots, and the skipping of a witness. A witness votes, but
   keeps no state, so what it drops is gone. The other voters are data voters.

   The state is a function of the applied slots (S6), so the model keeps only the number of its last slot. *)
EXTENDS Membership

CONSTANT WitnessNodes

VARIABLES
  state,     \* of each node, durable: the slot through which its state is on disk. A witness has only the number
  bounds,    \* in the network: the values of heldThrough that leaders have reported, each as [through, slot]
  skippable  \* in the network: the highest slot that a lagging witness was told to skip to

witnessVars == <<state, bounds, skippable>>
vars == <<paxosVars, lost, witnessVars>>

Init == MembershipInit /\ state = [n \in Nodes |-> 0] /\ bounds = {} /\ skippable = 0

DataVoters(c) == c.voters \ c.witnesses
HasWitness(c) == c.witnesses # {}

\* The configurations that node n knows, from the one that governs slot s on.
KnownFrom(n, s) == {configurations[i] : i \in IndexAt(Min(s - Alpha, memory[n].chosenThrough)) .. IndexAt(memory[n].chosenThrough)}
Upcoming(n) == {change.value : change \in KnownFrom(n, memory[n].chosenThrough + 1)}

-----------------------------------------------------------------------------
(* The state *)

Flush(n, s) ==
  /\ s > state[n] /\ s <= disk[n].chosenThrough
  /\ state' = [state EXCEPT ![n] = s]
  /\ UNCHANGED <<paxosVars, lost, bounds, skippable>>

\* The state is damaged, or has lost its last writes. This counts as a lost disk, although the node goes on voting.
LoseState(n, s) ==
  /\ s < state[n]
  /\ state' = [state EXCEPT ![n] = s]
  /\ UNCHANGED <<paxosVars, lost, bounds, skippable>>

-----------------------------------------------------------------------------
(* heldThrough (W1) *)

\* Every data voter of the upcoming configurations has reported that it has the log through this slot on disk.
ComputeBound(n, through) ==
  LET slot == LatestKnownTo(n).slot
  IN /\ memory[n].chosenThrough > 0
     /\ Rule("W1-all-voters", \A c \in Upcoming(n) : \A d \in DataVoters(c) : disk[d].chosenThrough >= through)
     /\ bounds' = {bound \in bounds : bound.slot # slot \/ bound.through > through} \cup {[through |-> through, slot |-> slot]}
     /\ UNCHANGED <<paxosVars, lost, state, skippable>>

\* A bound does not count the data voters of later configurations. By W3, those have the log through alpha slots before them.
IsHeld(n, s) ==
  \E bound \in bounds :
    /\ s <= bound.through
    /\ IsOn("W1-cap") => \A change \in KnownFrom(n, 1) : change.slot > bound.slot => s <= change.slot - Alpha

\* W3: wherever there is a witness, a new data voter already has what a replica that does not know of the change may drop.
ProposeMembers(n, s, c) ==
  LET IsProtected(d) == \A old \in Upcoming(n) : HasWitness(old) /\ d \in DataVoters(old)
      HasEnough(d) == disk[d].chosenThrough >= s - Alpha
  IN /\ ProposeConfiguration(n, s, c)
     /\ Rule("W3", (\E each \in Upcoming(n) \cup {c} : HasWitness(each)) => \A d \in DataVoters(c) : IsProtected(d) \/ HasEnough(d))
     /\ UNCHANGED <<lost, witnessVars>>

-----------------------------------------------------------------------------
(* Truncation *)

DropThrough(n, s) ==
  /\ s > memory[n].truncatedThrough /\ s <= memory[n].chosenThrough
  /\ Persist(n, [memory[n] EXCEPT !.truncatedThrough = s], {})
  /\ UNCHANGED <<proposer, readVars, learnedVars, lost, witnessVars>>

\* W1 applies until the slots that a witness voted on are truncated.
IsSafeToDrop(n, s) ==
  /\ Rule("S9-state", s <= state[n])
  /\ Rule("S9-alpha", s <= memory[n].chosenThrough - Alpha)
  /\ Rule("W1", (\E change \in KnownFrom(n, memory[n].truncatedThrough + 1) : HasWitness(change.value)) => IsHeld(n, s))

\* How many slots are retained for lagging replicas is a setting, so any safe truncation may happen.
Truncate(n, s) == s <= memory[n].chosenThrough /\ IsSafeToDrop(n, s) /\ DropThrough(n, s)

\* E3: after an erasure, a purge overrides that setting, but no safety rule.
Purge(n, s) == s <= memory[n].chosenThrough /\ Rule("E3", IsSafeToDrop(n, s)) /\ DropThrough(n, s)

-----------------------------------------------------------------------------
(* Snapshots *)

(* One synced write replaces the state with an earlier or a later one, which a peer has had on disk. S9: the log must still have
   every slot after it. *)
InstallSnapshot(n, s) ==
  /\ n \notin WitnessNodes
  /\ (\E peer \in Nodes \ (WitnessNodes \cup {n}) : s <= Max(state[peer], disk[peer].chosenThrough)) = TRUE
  /\ Rule("S9-snapshot", s >= memory[n].truncatedThrough)
  /\ state' = [state EXCEPT ![n] = s]
  /\ UNCHANGED <<paxosVars, lost, bounds, skippable>>

(* W2: a witness skips to where a peer has truncated its log. A truncation by a snapshot shows only that the peer has those slots,
   so it is offered only if an ordinary truncation would have been safe. *)
OfferSkip(n, s) ==
  /\ s <= disk[n].chosenThrough
  /\ Rule("W2-truncated", s = disk[n].truncatedThrough)
  /\ Rule("W2-installed", s > disk[n].installedThrough \/ IsHeld(n, s))
  /\ Rule("W2-alpha", s > disk[n].installedThrough \/ s <= disk[n].chosenThrough - Alpha)
  /\ skippable' = Max(skippable, s)
  /\ UNCHANGED <<paxosVars, lost, state, bounds>>

Skip(n, s) ==
  /\ n \in WitnessNodes /\ s <= skippable
  /\ state' = [state EXCEPT ![n] = s]
  /\ UNCHANGED <<paxosVars, lost, bounds, skippable>>

\* S10: the log is truncated only after the state was replaced. After a crash between the two, the next start takes this step.
FinishInstall(n, s) ==
  LET own == memory[n]
      contents == [own EXCEPT !.chosenThrough = Max(@, s), !.truncatedThrough = Max(@, s), !.installedThrough = Max(@, s)]
  IN /\ s <= Len(log)
     /\ Rule("S10", s <= state[n])
     /\ Persist(n, contents, {})
     /\ IF s > own.chosenThrough THEN UpdateProposer(n, SubSeq(log, own.chosenThrough + 1, s))
                                 ELSE UNCHANGED <<proposer, announced>>
     /\ UNCHANGED <<log, configurations, readVars, lost, witnessVars>>

-----------------------------------------------------------------------------
(* Properties *)

Holds(n, s) ==
  \/ n \notin WitnessNodes /\ s <= state[n]
  \/ s > disk[n].truncatedThrough /\ disk[n].entries[s] # NoEntry /\ disk[n].entries[s].value = log[s]

\* Every write that could have been acknowledged is on the disk of a remaining voter.
Durability == LossesAreTolerable => \A s \in DOMAIN log : \E n \in RemainingVoters : Holds(n, s)
=============================================================================
