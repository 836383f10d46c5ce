package main

import (
	"strings"
	"testing"
)

// README.md describes the mix, and mailSource.check depends on its being repeatable.
func TestMailMixIsRepeatableAndAveragesAbout100kB(t *testing.T) {
	const count = 2000
	mix, total := newMailMix(), 0
	for number := range count {
		m := mix.message(number)
		if m != mix.message(number) || strings.Contains(m.data, "\n.") || strings.Count(m.data, "\n") != strings.Count(m.data, "\r\n") {
			t.Fatalf("message %d changes, needs dot-stuffing or has a bare LF", number)
		}
		total += len(m.data)
	}
	if mean := total / count; mean < 80_000 || mean > 120_000 {
		t.Errorf("the mean size is %d bytes", mean)
	}
}
