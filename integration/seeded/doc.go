// Package seeded holds bugs that lose data or raise false alarms. make seeded puts each into a copy of the source, and
// wants the other tests to notice it.
package seeded
