package scenario

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// handmadeRun builds a run from steps such as "5m a defer", separated by commas. A step has a time, a message and what
// happens to it on a new connection. Messages with capital letters are large, and "-" is a probe.
func handmadeRun(t *testing.T, script string) *Run {
	results := map[string]Event{
		"deliver":  {Delivered: true, Refusal: Refusal{At: EndOfData}},
		"lose":     {Delivered: true, Cause: BadMessage, Refusal: Refusal{EndOfData, Reset}},
		"defer":    {Cause: BadMessage, Refusal: Refusal{EndOfData, unexplained}},
		"reject":   {Cause: Breakdown, Refusal: Refusal{EndOfData, spam}},
		"spam":     {Cause: BadMessage, Refusal: Refusal{EndOfData, spam}},
		"large":    {Cause: BadMessage, Refusal: Refusal{EndOfData, tooLarge}},
		"other":    {Refusal: Refusal{At: Rcpt}}, // for another user
		"known":    {Refusal: Refusal{At: Rcpt}},
		"unknown":  {Cause: Breakdown, Refusal: Refusal{Rcpt, unknownUser}},
		"throttle": {Cause: ClientRate, Refusal: Refusal{Mail, unexplained}},
		"limit":    {Cause: ClientRate, Refusal: Refusal{Rcpt, "554 Rate limit exceeded"}},
		"starting": {Cause: LateStart, Refusal: Refusal{Mail, unexplained}},
	}
	r := &Run{Scenario: &Scenario{LateStart: Outage{For: time.Minute}}, Queued: map[Copy]bool{}}
	users := []string{"anna"}
	for i, step := range strings.Split(script, ",") {
		fields := strings.Fields(step)
		at, err := time.ParseDuration(fields[0])
		if err != nil {
			t.Fatal(err)
		}
		r.End = at
		c, action := Copy{strings.Trim(fields[1], "-"), users[0]}, fields[2]
		if r.message(c.ID).ID != c.ID {
			r.Backlog = append(r.Backlog, handmadeMessage(c, at, action))
			r.Queued[c] = true
		}
		switch action {
		case "login":
			r.Logins = append(r.Logins, at)
		case "mark":
			r.Marks = append(r.Marks, Mark{c.User, at})
		case "bounce":
			r.Bounces = append(r.Bounces, Bounce{c, at})
			delete(r.Queued, c)
		case "deliver", "vanish":
			delete(r.Queued, c)
		}
		isExcess := action == "excess" || action == "unused-excess"
		r.Conns = append(r.Conns, Connection{Time: at, IsExcess: isExcess, IsRefused: action == "excess"})
		if action == "further" || isExcess {
			r.Conns[i].Beside = 1
		}
		e, isEvent := results[action]
		if !isEvent {
			continue
		}
		e.Time, e.Connection, e.Began, e.ID, e.Users = at, i+1, len(r.Log), c.ID, users
		if action == "other" {
			e.Users = []string{"bram"}
		}
		if e.At == EndOfData {
			r.Log = append(r.Log, Event{Time: at, Connection: i + 1, Began: e.Began, ID: c.ID, Users: users, Bytes: 100, At: Body})
		}
		r.Log = append(r.Log, e)
	}
	return r
}

func handmadeMessage(c Copy, arrival time.Duration, action string) Message {
	m := Message{ID: c.ID, Arrival: arrival, Users: []string{c.User}, Lines: len(c.ID)}
	if c.ID != strings.ToLower(c.ID) {
		m.Lines = largeLines
	}
	if action == "spam" {
		m.Always = Refusal{EndOfData, spam}
	}
	return m
}

// Each script keeps its rule with the first text in place of %s, and breaks it with the second.
func TestEachRuleCanBeBroken(t *testing.T) {
	for _, c := range []struct {
		rule                  Rule
		script, keeps, breaks string
	}{
		{OneOutcome, "0s a %s", "deliver", "vanish"},
		{OneOutcome, "0s a %s, 20m a deliver", "lose", "deliver"},
		{InOrder, "0s a %s, 0s b deliver", "defer", "arrive"},
		{NoWrongBounce, "0s a %s, 0s b deliver, 20m a spam, 20m a bounce", "spam", "defer"},
		{NoWrongBounce, "0s a spam, 0s b deliver, %s a spam, %[1]s a bounce", "20m", "19m"},
		{NoWrongBounce, "0s a spam, 0s b deliver, 5m a spam, 6m c %s, 20m a spam, 20m a bounce", "deliver", "defer"},
		{NoWrongBounce, "0s a spam, 0s b %s, 5m b deliver, 20m a spam, 20m a bounce", "defer", "reject"},
		{NoWrongBounce, "0s a limit, 0s b deliver, %s a limit, %[1]s a bounce", "120h", "119h"},
		{NoWrongBounce, "0s a %s, 120h a %[1]s, 120h a bounce", "spam", "limit"},
		{NoWrongBounce, "0s b deliver, 1m a unknown, 2m c deliver, %s a unknown, %[1]s a bounce", "25h", "24h"},
		{NoWrongBounce, "0s a unknown, 0s - %s, 0s a bounce", "other", "known"},
		{NoWrongBounce, "0s b arrive, 0s a unknown, 0s - %s, 0s b bounce", "other", "unknown"},
		{NoWrongBounce, "0s %s large, 0s %[1]s large, 0s %[1]s bounce", "A", "a"},
		{PromptBounce, "0s a spam, 1m b deliver, 21m a spam, %s a bounce", "21m", "1h"},
		{PromptBounce, "0s a spam, 1h b deliver, %s a bounce", "25h", "26h"},
		{PromptBounce, "0s a spam, %s a spam, 130h a bounce", "119h", "121h"},
		{Progress, "0s a defer, 5h a %s", "deliver", "defer"},
		{FastRetry, "0s a starting, %s a deliver", "130s", "131s"},
		{FastRetry, "0s a limit, %s a deliver", "130s", "131s"},
		{GoodMailPasses, "0s a reject, 1m b arrive, %s b deliver", "70s", "71s"},
		{GoodMailPasses, "0s d arrive, 0s a defer, 0s b defer, 0s c defer, %s d deliver", "15s", "16s"},
		{GoodMailPasses, "0s d arrive, 0s a defer, 0s a defer, 0s a defer, %s - end", "10s", "11s"},
		{FailedGoesLast, "0s A spam, 0s b %s, 5s A spam", "deliver", "arrive"},
		{ThrottleSlows, "0s e arrive, 0s a throttle, 0s b throttle, 0s c throttle, 0s d throttle, %s e throttle", "5s", "4s"},
		{FewConnections, "0s a %s, 0s - further", "deliver", "defer"},
		{KeepsCeiling, "0s a deliver, 1s - %s, 2s b deliver, 3s c deliver, 3s - unused-excess", "unused-excess", "excess"},
		{KeepsCeiling, "0s a deliver, %s - excess, 2s b deliver, 3s c deliver, 3s - unused-excess", "900ms", "1s"},
		{KeepsCeiling, "0s a deliver, 1s - excess, 2s b deliver, %s c deliver, %[1]s - excess", "12h1s", "11h"},
		{FewTransfers, "0s A defer, 5s A defer, 15s A defer, %s A defer", "5m", "299s"},
		{FewTransfers, "0s A defer, 5s A defer, 15s A defer, 5m A defer, %s A defer", "20m", "19m"},
		{FewTransfers, "0s A defer, 20m A defer, %s A defer", "40m", "39m"},
		{FewTransfers, "0s A defer, 20m A defer, 25m - %s, 25m A defer", "login", "nothing"},
		{FewTransfers, "0s A defer, 20m A defer, 21m b %s, 25m b deliver, 25m A defer", "defer", "arrive"},
		{FewTransfers, "0s %s defer, 0s aa defer, 5s aa defer, 15s aa defer, 35s aa defer", "bbb", "b"},
		{NewMailAlone, "0s a defer, 7s b deliver, %s a defer", "15s", "7s"},
		{DelayDoubles, "0s a lose, 20m a lose, %s a lose", "60m", "59m"},
		{DelayDoubles, "0s a reject, 20m a reject, 1h a reject, 140m a reject, 5h a reject, %s a reject", "9h", "539m"},
		{DelayDoubles, "0s a reject, 20m a %s, 25m - login, 25m a reject", "nothing", "reject"},
		{FewBadAddresses, strings.Repeat("0s a unknown, ", 21) + "%s - unknown", "24h", "23h"},
		{FewBadAddresses, strings.Repeat("0s a unknown, ", 21) + "1h %s known, 2h - unknown", "a", "b"},
		{RegularRetry, "0s a defer, %s a defer", "20m", "21m"},
		{RegularRetry, "0s a lose, 20m a lose, %s - end", "80m", "81m"},
		{OnlyProbesMark, "0s %s unknown, 0s - mark", "-", "a"},
	} {
		for text, want := range map[string]bool{c.keeps: false, c.breaks: true} {
			script := fmt.Sprintf(c.script, text)
			violations := handmadeRun(t, script).Check()
			if got := slices.ContainsFunc(violations, func(v Violation) bool { return v.Rule == c.rule }); got != want {
				t.Errorf("%q breaks %q: %t, want %t; violations: %v", script, c.rule, got, want, violations)
			}
		}
	}
}

func TestFigures(t *testing.T) {
	got := handmadeRun(t, "0s c spam, 0s d reject, 0s a defer, 5s a lose, 20m a deliver, 20m b reject, 20m b bounce, "+
		"20m c spam, 20m c bounce, 20m d reject, 20m d bounce, 21m - end").Figures()
	want := "figures: delivered=1 duplicates=1 good=3 wait=1325.0 bounced=3 wrong=1 excused=1 sent=800 confirming=100 useful=100"
	if got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
