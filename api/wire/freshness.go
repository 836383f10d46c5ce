package wire

import (
	"fmt"
	"strconv"
	"strings"
	"time"
)

// WarningHeader tells of a change that was made what may be wrong with it.
const WarningHeader = "Bsmtpd-Warning"

// Of how fresh an answer is.
const (
	AsOfHeader = "Bsmtpd-As-Of" // what the node had applied when it began to answer: see AsOf
	StaleParam = "stale"        // true: what this node has is enough
)

// AsOf says how up to date a node was.
type AsOf struct {
	Node  string
	Index uint64        // of the last change that it had
	Time  time.Time     // of that change
	Age   time.Duration // for so long there may have been changes that it did not have; below zero: not known
}

// String is the header: "node=n2; index=812; time=2026-01-02T15:04:05Z; age=3.250".
func (a AsOf) String() string {
	age := "unknown"
	if a.Age >= 0 {
		age = strconv.FormatFloat(a.Age.Seconds(), 'f', 3, 64)
	}
	return fmt.Sprintf("node=%s; index=%d; time=%s; age=%s", a.Node, a.Index, a.Time.UTC().Format(time.RFC3339), age)
}

// ParseAsOf reads a header. Fields that it does not know are passed over.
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

// maxAge is more than anybody asks for, and fits a time.Duration.
const maxAge = 100 * 365 * 24 * time.Hour
