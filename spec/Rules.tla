------------------------------- MODULE Rules -------------------------------
(* Every safety rule in these modules has a name, such as "S2-accept". The part before the hyphen is its number in
   docs/internals/PROTOCOL.md, MEMBERSHIP.md or ERASURE.md. A run of TLC can switch one rule off, and must then find a
   counterexample. *)
EXTENDS Integers

CONSTANT DisabledRule  \* the name of a rule, or ""

IsOn(name) == DisabledRule # name

(* A condition of an action, and the weaker one that replaces it when the rule is off. Comparing it with TRUE makes TLC evaluate
   it once, and not once for each of its disjuncts. *)
RuleElse(name, condition, weaker) == (IF IsOn(name) THEN condition ELSE weaker) = TRUE
Rule(name, condition) == RuleElse(name, condition, TRUE)

Min(a, b) == IF a < b THEN a ELSE b
Max(a, b) == IF a > b THEN a ELSE b
=============================================================================
