package kv

import (
	"strings"
)

// This file recognizes the panics of pebble, which have no types of their own.

func isBlobPanic(p any) bool {
	text, ok := p.(string)
	return ok && strings.HasPrefix(text, "unknown metadata type")
}

func isLeakPanic(p any) bool {
	text, ok := p.(string)
	return ok && strings.HasPrefix(text, "element has outstanding references")
}

func isCanceledCompactionPanic(p any) bool {
	err, ok := p.(error)
	return ok && strings.HasPrefix(err.Error(), "did not find manual compaction")
}
