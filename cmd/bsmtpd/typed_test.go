package main

import (
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"bsmtpd/test/tier"
)

// TestCommandsInDocumentsAreUnderstood: what documents tell to type is a command, with flags that it has
// and as many words as it takes.
func TestCommandsInDocumentsAreUnderstood(t *testing.T) {
	tier.LongUnderRace(t)
	docs, err := filepath.Glob("../../doc/*.md")
	if err != nil {
		t.Fatal(err)
	}
	// In doc/troubles.md they stand in tables, and nothing else stands in this form.
	cells := regexp.MustCompile("`bsmtpd ([a-z][^`]*)`")
	lines, word := regexp.MustCompile("(?m)^ {4,}(?:bin/)?bsmtpd ([a-z].*)$"), regexp.MustCompile(`"[^"]*"|(?:\$\([^)]*\)|\S)+`)
	seen := 0
	for _, doc := range append(docs, "../../README.md") {
		text, err := os.ReadFile(doc)
		if err != nil {
			t.Fatal(err)
		}
		found := lines.FindAllStringSubmatch(string(text), -1)
		if filepath.Base(doc) == "troubles.md" {
			found = cells.FindAllStringSubmatch(string(text), -1)
		}
		for _, m := range found {
			if strings.HasSuffix(m[1], "\\") || strings.Contains(m[1], "…") {
				continue // not all of it is there
			}
			seen++
			typed := regexp.MustCompile(` +[#|>].*`).ReplaceAllString(m[1], "")
			c, rest, err := newRoot(newApp(nil, io.Discard, io.Discard, nil)).Find(word.FindAllString(typed, -1))
			if err == nil {
				err = c.ParseFlags(rest)
			}
			if err == nil && c.Args != nil {
				err = c.Args(c, c.Flags().Args())
			}
			if err != nil || !c.Runnable() {
				t.Errorf("%s: bsmtpd %s: %v", filepath.Base(doc), typed, err)
			}
		}
	}
	if seen < 50 {
		t.Errorf("only %d commands: is this test blind?", seen)
	}
}
