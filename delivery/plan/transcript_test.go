package plan_test

// This file runs the transcripts in testdata. After a change of behavior, rewrite their actions with
//
//	go test ./delivery/plan -update
//
// and check that each transcript still shows what its comments say.
//
// A transcript has comments, commands, and beneath each command the indented actions that it causes. A command may begin
// with the time that passes before it, such as +500ms. Messages and connections have numbers, and 1-3 is a range.
//
//	attempt POLICY            begins an attempt with an empty queue; see begin for the stored state
//	queue 1-3                 adds messages to the queue; options: from, to, account, size, due
//	mail 1-3                  does the same, and passes NewMail
//	connected 1               passes Connected; options: rtt, max-messages, host, has-next, fallback
//	unreachable 1, refused 1  pass DialFailed, without and with a 421 greeting
//	written 1                 passes Written for a large message
//	replies 1 [STAGE] REPLY   passes Replies for a message; STAGE is mail or rcpt, or else the end of the data
//	probed 1 REPLY            passes Probed for a connection
//	lost 1                    passes Closed with a Loss; options: after-data, timeout, 421
//	halt                      passes Halt
//	wait                      only lets the time pass
//	serve 20 each=10ms        accepts that many messages, and omits their sends and records; option: serial
//	result                    prints what the attempt has found out about its route
//
// The test itself answers Read, Wake, GiveUp and Close. Unless a command says otherwise, each message has 4 KiB and its own
// sender, and is for anna. Every server has PIPELINING and CHUNKING.

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"bsmtpd/delivery/plan"
	"bsmtpd/mail"
	"bsmtpd/mail/replyclass"
	"bsmtpd/spool"
)

var update = flag.Bool("update", false, "rewrite the actions in the transcripts")

const indent = "    "

func TestTranscripts(t *testing.T) {
	paths, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(paths) == 0 {
		t.Fatalf("found no transcripts in testdata (error: %v)", err)
	}
	for _, path := range paths {
		t.Run(strings.TrimSuffix(filepath.Base(path), ".txt"), func(t *testing.T) { checkTranscript(t, path) })
	}
}

func checkTranscript(t *testing.T, path string) {
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	d := &driver{now: mail.At(time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC))}
	lines := strings.Split(strings.TrimSuffix(string(text), "\n"), "\n")
	var updated strings.Builder
	for i := 0; i < len(lines); {
		line := lines[i]
		c := &command{t: t, place: fmt.Sprintf("%s:%d: %s", path, i+1, line), words: strings.Fields(line)}
		var got, want string
		for i++; i < len(lines) && strings.HasPrefix(lines[i], indent); i++ {
			want += lines[i] + "\n"
		}
		if len(c.words) > 0 && !strings.HasPrefix(line, "#") {
			got = d.run(c)
		}
		if got != want && !*update {
			c.fail("got:\n%swant:\n%sif the change is intended, run the test with -update", got, want)
		}
		updated.WriteString(line + "\n" + got)
	}
	if *update {
		if err := os.WriteFile(path, []byte(updated.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

// command is one line of a transcript. Its methods remove the words that they read, so that unknown ones remain.
type command struct {
	t     *testing.T
	place string
	words []string
}

func (c *command) fail(format string, args ...any) {
	c.t.Helper()
	c.t.Fatalf("%s\n%s", c.place, fmt.Sprintf(format, args...))
}

func (c *command) next() string {
	if len(c.words) == 0 {
		c.fail("an argument is missing")
	}
	word := c.words[0]
	c.words = c.words[1:]
	return word
}

// option returns the value of name=value, or else the fallback. A name alone has the value "yes".
func (c *command) option(name, fallback string) string {
	for i, word := range c.words {
		key, value, hasValue := strings.Cut(word, "=")
		if key != name {
			continue
		}
		c.words = append(c.words[:i], c.words[i+1:]...)
		if !hasValue {
			return "yes"
		}
		return value
	}
	return fallback
}

func (c *command) has(name string) bool { return c.option(name, "") != "" }

func parse[T any](c *command, parser func(string) (T, error), text string) T {
	value, err := parser(text)
	if err != nil {
		c.fail("%v", err)
	}
	return value
}

func (c *command) number(text string) int { return parse(c, strconv.Atoi, text) }

func (c *command) duration(text string) time.Duration { return parse(c, mail.ParseDuration, text) }

// numbers reads a number or a range.
func (c *command) numbers() (list []int) {
	first, last, isRange := strings.Cut(c.next(), "-")
	if !isRange {
		last = first
	}
	for n := c.number(first); n <= c.number(last); n++ {
		list = append(list, n)
	}
	return list
}

// reply reads the rest of the line as a reply at a stage.
func (c *command) reply(stage replyclass.Stage) replyclass.Classified {
	r := mail.Reply{Code: c.number(c.next())}
	r.Status, r.Text = mail.ParseStatus(strings.Join(c.words, " "))
	c.words = nil
	return replyclass.Of(stage, r)
}

// output collects the lines beneath a command.
type output struct {
	lines  []outputLine
	prefix string // of further lines
}

// outputLine is a text with a range of numbers in the middle, if first is not 0.
type outputLine struct {
	before, after string
	first, last   int
}

func (o *output) printf(format string, args ...any) {
	o.lines = append(o.lines, outputLine{before: o.prefix + fmt.Sprintf(format, args...)})
}

// printNumbered prints an action on a message or connection. Equal actions on consecutive ones share a line.
func (o *output) printNumbered(verb string, n int, after string) {
	before := o.prefix + verb + " "
	if len(o.lines) > 0 {
		l := &o.lines[len(o.lines)-1]
		if l.before == before && l.after == after && l.last == n-1 {
			l.last = n
			return
		}
	}
	o.lines = append(o.lines, outputLine{before: before, after: after, first: n, last: n})
}

func (o *output) String() string {
	var b strings.Builder
	for _, l := range o.lines {
		b.WriteString(indent + l.before)
		if l.first != 0 {
			fmt.Fprint(&b, l.first)
		}
		if l.last != l.first {
			fmt.Fprint(&b, "-", l.last)
		}
		b.WriteString(l.after + "\n")
	}
	return b.String()
}

// when returns the text if the condition holds.
func when(condition bool, text string) string {
	if condition {
		return text
	}
	return ""
}

// until formats the time from now until t.
func (d *driver) until(t mail.Time) string {
	switch left := t.Sub(d.now); {
	case left >= 24*time.Hour:
		return fmt.Sprintf("%.0fd", left.Hours()/24)
	case left >= time.Hour:
		return fmt.Sprintf("%.0fh", left.Hours())
	case left >= time.Minute:
		return fmt.Sprintf("%.0fm", left.Minutes())
	default:
		return left.Round(time.Second).String()
	}
}

var statusNames = map[spool.DeliveryStatus]string{spool.Sent: "sent", spool.Deferred: "deferred", spool.Failed: "bounced"}

// print prints an action, unless it is one that transcripts omit.
func (d *driver) print(action plan.Action) {
	switch a := action.(type) {
	case plan.Read, plan.Wake, plan.Cache:
	case plan.Dial:
		d.out.printNumbered("dial", int(a.Conn), when(len(a.Exclude) > 0, fmt.Sprintf(", except %v", a.Exclude)))
	case plan.Send:
		if !d.isServing {
			d.out.printNumbered("send", int(a.Job.Msg.ID), fmt.Sprint(" on ", a.Conn)+when(a.AwaitsEnvelope, ", envelope first"))
		}
	case plan.Record:
		for _, r := range a.Result.To {
			text := " " + statusNames[r.Status] + when(a.IsNote, " without being offered")
			text += when(r.Fault.IsUnconfirmed(), ", may have arrived")
			text += when(a.Result.RetryAt != 0, ", due in "+d.until(a.Result.RetryAt))
			if !d.isServing || r.Status != spool.Sent {
				d.out.printNumbered("record", int(a.Msg.ID), text)
			}
		}
	case plan.Probe:
		d.out.printf("probe %s on %d", a.To.Local(), a.Conn)
	case plan.Close:
		d.out.printNumbered("close", int(a.Conn), "")
	case plan.GiveUp:
		d.out.printf("give up")
	case plan.End:
		d.out.printf("end")
	default:
		d.out.printf("%T", action)
	}
}

// printResult prints the parts of Summary, Progress and Alert that are set.
func (d *driver) printResult() {
	a := d.attempt
	hasFailed := d.hasGivenUp || a.IsLost
	isEmpty := !hasFailed && !a.HasWaiting && a.FirstUnanswered == 0
	p := a.Progress(isEmpty, hasFailed)
	parts := []string{
		when(isEmpty, "no mail left"),
		when(hasFailed, "route failed"),
		when(p.IsPaused, "paused"),
		when(a.HasWaiting, "mail waits"+when(a.EarliestRetry != 0, " for "+d.until(a.EarliestRetry))),
		when(a.FirstUnanswered != 0, fmt.Sprintf("mail from %d on is unchanged", uint64(a.FirstUnanswered))),
		when(p.Deferred, "fast retries"),
		when(p.EarlyRetry > d.now, "extra attempt in "+d.until(p.EarlyRetry)),
		when(p.EarlyRetry != 0 && p.EarlyRetry <= d.now, "next attempt at once"),
	}
	if c := p.Concurrency; c != nil {
		d.learned = *c
		limit := fmt.Sprintf("limit of %d for %s", c.RefusedAbove, d.until(c.RefusedUntil)) + when(c.WentSilent, " after silence")
		parts = append(parts, fmt.Sprint("store connections=", max(c.Connections, 1)), when(c.RefusedUntil > d.now, limit))
	}
	if alert := a.Alert(); alert != nil {
		parts = append(parts, "alert: "+alert.Reply.String())
	}
	d.out.printf("%s", strings.Join(slices.DeleteFunc(parts, func(s string) bool { return s == "" }), "; "))
}
