package main

import (
	"slices"
	"strings"
	"testing"
	"time"
)

func testBacklog(t *testing.T) backlog {
	t.Helper()
	mail, err := newBacklog(backlogShape{messages: 120, medianSize: 1800}, composeRandom)
	if err != nil {
		t.Fatal(err)
	}
	return mail
}

func TestBacklogIsRepeatableAndUsesAllAddresses(t *testing.T) {
	mail := testBacklog(t)
	if !slices.Equal(mail, testBacklog(t)) {
		t.Error("two backlogs of the same shape differ")
	}
	senders, users := map[string]bool{}, map[string]bool{}
	for _, m := range mail {
		senders[m.from] = true
		users[m.to] = true
	}
	if len(senders) != backlogSenders || len(users) != backlogUsers {
		t.Errorf("got %d senders and %d users", len(senders), len(users))
	}
}

func TestWrongDeliveriesFailTheWaitScenarios(t *testing.T) {
	mail, start := testBacklog(t), time.Now()
	for _, c := range []struct {
		name   string
		change func(r []receipt) []receipt
		want   string // part of the error; empty for none
	}{
		{"in order", func(r []receipt) []receipt { return r }, ""},
		{"another sender overtakes", func(r []receipt) []receipt { r[1].at = r[9].at; return r }, ""},
		{"the same sender overtakes", func(r []receipt) []receipt { r[4].at = r[9].at; return r }, "before message 4"},
		{"lost", func(r []receipt) []receipt { return r[1:] }, "only 119 of 120"},
		{"duplicate", func(r []receipt) []receipt { return append(r, r[0]) }, "twice"},
		{"truncated", func(r []receipt) []receipt { r[0].size--; return r }, "has only"},
		{"early", func(r []receipt) []receipt { r[0].at = start; return r }, "before the login"},
		{"unknown", func(r []receipt) []receipt { return append(r, newReceipt([]byte("x"), start)) }, "unknown"},
	} {
		var receipts []receipt
		for i, m := range mail {
			receipts = append(receipts, newReceipt([]byte(m.data), start.Add(time.Duration(i+1)*time.Second)))
		}
		waits, err := mail.waits(start, c.change(receipts))
		if err == nil {
			err = mail.checkOrder(waits)
		}
		switch {
		case err == nil && c.want != "":
			t.Errorf("%s: no error, want %q", c.name, c.want)
		case err == nil:
		case c.want == "" || !strings.Contains(err.Error(), c.want):
			t.Errorf("%s: got %q, want %q", c.name, err, c.want)
		}
	}
}

func TestIdealWaitsFollowTheLinkAndTheScanners(t *testing.T) {
	small := backlogMessage{data: strings.Repeat("x", 100)}
	large := backlogMessage{data: strings.Repeat("x", 5000), large: true}
	mail, l := backlog{large, small, small, small}, link{rate: 100, delay: 500 * time.Millisecond}
	if got, want := mail.idealWaits(l, 0, 1), []float64{56, 4, 5, 6}; !slices.Equal(got, want) {
		t.Errorf("without scans: got %v, want %v", got, want)
	}
	if got, want := mail.idealWaits(l, 10*time.Second, 2), []float64{66, 14, 15, 24}; !slices.Equal(got, want) {
		t.Errorf("with two scanners: got %v, want %v", got, want)
	}
}
