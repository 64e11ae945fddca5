-------------------------------- MODULE Trace --------------------------------
(* Checks a run of the real code, step by step. packages/verify/sim/src/spec records the run in the simulator, and writes it as the module
   TraceData. Each step is <<action, node, arguments…>>. The run is legal if TLC reaches the end of Steps. *)
EXTENDS Witnesses, TraceData, TLC

VARIABLE position  \* of the next step

TraceInit == Init /\ position = 1

\* Trace.cfg puts this in the place of RuleElse, so that the report can name the rule that a step breaks.
ReportedRule(name, condition, weaker) == IF condition THEN TRUE ELSE PrintT(<<"broken", position, name>>) /\ FALSE

EntriesIn(list) == {[slot |-> list[i][1], ballot |-> list[i][2], value |-> Values[list[i][3]]] : i \in DOMAIN list}

HasDisk(contents, step) ==
  /\ Rule("S1", contents.promised = step[3] /\ contents.chosenThrough = step[4])
  /\ Rule("S9", contents.truncatedThrough = step[5])

\* These steps change nothing. They compare what a node has sent, or has read from its disk, with the specification.
Observation(name, n, step) ==
  CASE name = "SentPrepare" -> Rule("S1-prepare", Prepare(step[3]) \in messages)
    [] name = "SentPromise" ->
         /\ Rule("S1-promise", \E m \in messages : m.type = "promise" /\ m.from = n /\ m.ballot = step[3] /\ m.fromSlot = step[4])
         /\ Rule("S3", Promise(n, step[3], step[4], step[5], step[6], EntriesIn(step[7])) \in messages)
    [] name = "SentAccepted" -> Rule("S1-accepted", \A i \in DOMAIN step[4] : Accepted(n, step[3], step[4][i]) \in messages)
    [] name = "Recovered" ->
         /\ HasDisk(disk[n], step)
         /\ Rule("S1", EntriesIn(step[6]) = AcceptedIn(disk[n], 1, LastSlot))

\* The network loses the messages that no later step needs. This keeps the states small.
LoseMessages(type, slots) ==
  /\ LET lostSlots == {slots[i] : i \in DOMAIN slots} IN messages' = {m \in messages : m.type = type => m.slot \notin lostSlots}
  /\ UNCHANGED <<storageVars, readVars, learnedVars, proposer>>

\* After phase 1, a leader fills slots with the reported values, with no-ops, or with the initial configuration.
ProposeFilling(n, s, value) ==
  IF IsHighestReported(proposer[n].ballot, s, value) THEN ProposeReported(n, s, value)
  ELSE IF s = 1 THEN Bootstrap(n, value)
  ELSE Rule("S3-highest", value = NoOp) /\ ProposeNew(n, s, value)

PaxosStep(name, n, step) ==
  CASE name = "OnAccept" -> OnAccept(n, step[3], step[4], Values[step[5]])
    [] name = "BeginWrite" -> BeginWrite(n)
    [] name = "Sync" -> Sync(n) /\ HasDisk(write[n].contents, step)
    [] name = "OnHeartbeat" -> OnHeartbeat(n, step[3], step[4])
    [] name = "LearnFromLeader" -> LearnFromLeader(n, step[3], step[4])
    [] name = "LearnFromVotes" -> LearnFromVotes(n, step[3], step[4], Values[step[5]])
    [] name = "LearnFromPeer" -> LearnFromPeer(n, step[3], Values[step[4]])
    [] name = "ProposeNew" -> proposer[n].ballot = step[3] /\ ProposeNew(n, step[4], Values[step[5]])
    [] name = "ProposeFilling" -> proposer[n].ballot = step[3] /\ ProposeFilling(n, step[4], Values[step[5]])
    [] name = "BeginRound" -> BeginRound(n) /\ round'[step[3]] = step[4]
    [] name = "OnRead" -> OnRead(n, step[3])
    [] name = "ServeRead" -> \E read \in reads : read.id = step[3] /\ ServeRead(read, step[4])
    [] name = "Campaign" -> Campaign(n, step[3])
    [] name = "OnPrepare" -> OnPrepare(n, step[3], step[4], step[5])
    [] name = "ReplyWithoutWrite" -> ReplyWithoutWrite(n)
    [] name = "Crash" -> Crash(n)
    [] name = "CrashAcceptor" -> CrashAcceptor(n)
    [] name = "LoseMessages" -> LoseMessages(step[3], step[4])
    [] OTHER -> Observation(name, n, step) /\ UNCHANGED paxosVars

Step(name, n, step) ==
  CASE name = "Flush" -> Flush(n, step[3])
    [] name = "Truncate" -> Truncate(n, step[3])
    [] name = "Purge" -> Purge(n, step[3])
    [] name = "ComputeBound" -> ComputeBound(n, step[3])
    [] name = "ProposeMembers" -> proposer[n].ballot = step[3] /\ ProposeMembers(n, step[4], Values[step[5]])
    [] name = "InstallSnapshot" -> InstallSnapshot(n, step[3])
    [] name = "OfferSkip" -> OfferSkip(n, step[3])
    [] name = "Skip" -> Skip(n, step[3])
    [] name = "FinishInstall" -> FinishInstall(n, step[3])
    [] name = "LoseState" -> LoseState(n, step[3])
    [] name = "LoseDisk" -> LoseDisk(n) /\ UNCHANGED witnessVars
    [] OTHER -> PaxosStep(name, n, step) /\ UNCHANGED <<lost, witnessVars>>

TraceNext ==
  /\ position <= Len(Steps)
  /\ LET step == Steps[position] IN step[2] \notin lost /\ Step(step[1], step[2], step)
  /\ position' = position + 1

\* A step has one successor, so the position identifies a state, and the number of states tells how far TLC has come.
Position == position
=============================================================================
