package filter

import (
	"regexp"
	"slices"
	"strings"
)

type code string

type record struct {
	Reason   string
	Warnings []string
	Name     string
	Problem  code
}

type wrapper struct{ *record }

func describe(err error) string { return "failed: " + err.Error() }

func isFull(text string) bool { return strings.HasSuffix(strings.ToLower(text), "is full") }

func shorten(text string) string { //textmatch: layout
	return strings.TrimPrefix(text, "the ")
}

func decide(err error, r wrapper, pattern *regexp.Regexp) {
	_ = strings.Contains(err.Error(), "refused") // want err.Error() is matched
	_ = err.Error() == "refused"                 // want is text for people
	_ = pattern.MatchString(r.Reason)            // want r.Reason is matched
	_ = isFull(describe(err))                    // want is matched at filter/text.go:22

	field, _, _ := strings.Cut(err.Error(), ": ") // want is text for people
	switch field {                                // want field is matched
	case "password":
	}
	for _, w := range r.Warnings {
		_ = strings.HasPrefix(w, "the clock") // want w is matched
	}
	_ = slices.ContainsFunc(r.Warnings, func(w string) bool { return isFull(w) }) // want w is matched

	_ = r.Reason == "" || r.Reason == err.Error()
	_ = r.Problem == "no-space" || isFull(r.Name)
	_ = strings.Split(shorten(err.Error()), "\n")
	_ = strings.Contains(r.Reason, r.Name) //textmatch: a search
	_ = legacyCode(r.Reason)
}
