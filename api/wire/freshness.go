package wire

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// WarningHeader is the response header that describes a possible mistake in a change that succeeded. It may be
// repeated.
const WarningHeader = "Bsmtpd-Warning"

// UnchangedHeader is the response header that is "true" if the release of a queue has found no hold.
const UnchangedHeader = "Bsmtpd-Unchanged"

// The header and the query parameter that concern stale reads.
const (
	AsOfHeader = "Bsmtpd-As-Of" // how current the node's state was when it started the response; see AsOf
	StaleParam = "stale"        // if true, read the node's local state without catching up
)

// AsOf describes how current a node's copy of the replicated state was.
type AsOf struct {
	Node  string
	Index uint64        // Raft index of the last applied change
	Time  time.Time     // time of that change
	Age   time.Duration // how far the node may have been behind; negative if unknown
}

// String formats a as a value of AsOfHeader: "node=n2; index=812; time=2026-01-02T15:04:05Z; age=3.250".
func (a AsOf) String() string {
	age := "unknown"
	if a.Age >= 0 {
		age = strconv.FormatFloat(a.Age.Seconds(), 'f', 3, 64)
	}
	return fmt.Sprintf("node=%s; index=%d; time=%s; age=%s", a.Node, a.Index, a.Time.UTC().Format(time.RFC3339), age)
}

// ParseAsOf parses a value of AsOfHeader, ignoring unknown fields. ok is false if it names no node.
func ParseAsOf(header string) (a AsOf, ok bool) {
	a.Age = -1
	for field := range strings.SplitSeq(header, ";") {
		key, value, _ := strings.Cut(strings.TrimSpace(field), "=")
		switch key {
		case "node":
			a.Node = value
		case "index":
			a.Index, _ = strconv.ParseUint(value, 10, 64)
		case "time":
			a.Time, _ = time.Parse(time.RFC3339, value)
		case "age":
			if s, err := strconv.ParseFloat(value, 64); err == nil && s >= 0 && s < maxAge.Seconds() {
				a.Age = time.Duration(s * float64(time.Second))
			}
		}
	}
	return a, a.Node != ""
}

// maxAge is the limit for a parsed age. It exceeds any real age and fits in a time.Duration.
const maxAge = 100 * 365 * 24 * time.Hour
