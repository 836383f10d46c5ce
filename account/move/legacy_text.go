package move

import (
	"slices"
	"strings"
)

// This file serves destinations before release 1.2.0, whose errors have no code, and problems that were stored before
// CauseVersion. The sentences are those of release 1.1.0, and must not change.

var legacyLostTexts = []string{
	"this cluster does not know the move",
	"the destination has no account",
	"in phase staging at the destination",
	"in phase canceled at the destination",
}

// legacyReplyCause returns the cause of a failed request without a code. An error that names no cause counts as no reply.
func legacyReplyCause(text string) Cause {
	contains := func(sentence string) bool { return strings.Contains(text, sentence) }
	switch {
	case contains("the destination no longer accepts mail for move"):
		return CauseRevoked
	case slices.ContainsFunc(legacyLostTexts, contains):
		return CauseLost
	case contains("the URL leads to another cluster"):
		return CauseOtherCluster
	}
	return CauseNoReply
}

// legacyStoredCause returns the cause of a stored problem, or 0 if it is empty.
func legacyStoredCause(problem string) Cause {
	if problem == "" {
		return 0
	}
	cause := legacyReplyCause(problem)
	if !cause.IsDisconnected() && !strings.Contains(problem, "destination: ") {
		return CauseLocal
	}
	return cause
}
