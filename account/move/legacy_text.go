package move

import (
	"slices"
	"strings"
)

// This file serves the problems that were stored before protocol 25. The sentences are those of release 1.1.0, and
// must not change.

var legacyLostTexts = []string{
	"this cluster does not know the move",
	"the destination has no account",
	"in phase staging at the destination",
	"in phase canceled at the destination",
}

// legacyStoredCause returns the cause of a stored problem, or 0 if it is empty.
func legacyStoredCause(problem string) Cause {
	contains := func(sentence string) bool { return strings.Contains(problem, sentence) }
	switch {
	case problem == "":
		return 0
	case contains("the destination no longer accepts mail for move"):
		return CauseRevoked
	case slices.ContainsFunc(legacyLostTexts, contains):
		return CauseLost
	case !contains("destination: "):
		return CauseLocal
	case contains("the URL leads to another cluster"):
		return CauseOtherCluster
	}
	return CauseNoReply
}
