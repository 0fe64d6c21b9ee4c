// Package oracle decides from outside whether a key-value store has kept its promises.
//
// Clients note each operation in a History: when it began, when it ended, and what came back.
// Checkers judge the history afterwards. They name the operations that can't all be true.
//
//	CheckRegister       each key behaved like one register, so nothing that was acknowledged is lost
//	CheckLinear         the same by exhaustive search (short histories, exact with deletes too)
//	CheckCopies         what is there in the end is on enough nodes
//	CheckVersions       versions follow real time
//	CheckPast           reads of the past show what was answered then, and go on doing so
//	CheckLogs           a log has each acknowledged write once, and no rejected one
//	CheckValues         values are whole, and belong to the key they came from
//	CheckLocks          a lock and the keys that it fences have one order, as in Consul
//	CheckCreateIndexes  a key keeps its CreateIndex until it is deleted
//	CheckFreed          the locks of ended sessions are gone in the end
//	CheckSemaphore      a semaphore never had more holders than its limit
//	CheckDecided        no conditional write ended with an unknown outcome
//	Measure             how much failed, and for how long
//
// Histories begin with every key absent. No two puts of one key write the same value, if MakeValue
// makes the values.
package oracle
