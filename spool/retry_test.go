package spool

import (
	"cmp"
	"testing"
	"time"

	"bsmtpd/mail"

	"pgregory.net/rapid"
)

func TestOutboundBackoff(t *testing.T) {
	s := DefaultSettings()
	for n, want := range map[int]time.Duration{
		-1: 5 * time.Minute, 0: 5 * time.Minute, 1: 5 * time.Minute, 2: 10 * time.Minute, 3: 20 * time.Minute,
		6: 160 * time.Minute, 7: 4 * time.Hour, 8: 4 * time.Hour, 1 << 40: 4 * time.Hour,
	} {
		if got := OutboundBackoff(s, n); got != want {
			t.Errorf("after %d failures: %v, want %v", n, got, want)
		}
	}
}

func TestRetryOfACustomer(t *testing.T) {
	s := DefaultSettings()
	now := mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC))
	for _, c := range []struct{ ago, want time.Duration }{
		{0, 20 * time.Minute}, {time.Minute, 19 * time.Minute}, {20 * time.Minute, 0}, {time.Hour, 0}, {1000 * time.Hour, 0},
	} {
		if got := NextAccountRetry(s, now.Add(-c.ago), now).Sub(now); got != c.want {
			t.Errorf("an attempt %v ago is repeated in %v, want %v", c.ago, got, c.want)
		}
	}
}

// With any settings, more failures never shorten the delay, and the delay stays within its limits.
func TestBackOffIsMonotoneAndBounded(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		d := func(label string) time.Duration {
			return time.Duration(rapid.Int64Range(1, int64(100*365*24*time.Hour)).Draw(t, label))
		}
		s := Settings{Retry: d("retry"), OutboundRetryMin: d("first"), OutboundRetryMax: d("max")}
		n := rapid.IntRange(0, 200).Draw(t, "n")
		a, b := OutboundBackoff(s, n), OutboundBackoff(s, n+1)
		if a > b || a < min(s.OutboundRetryMin, s.OutboundRetryMax) || b > s.OutboundRetryMax {
			t.Fatalf("%d failures wait %v, one more %v; bounds %v to %v", n, a, b, s.OutboundRetryMin, s.OutboundRetryMax)
		}
		now := mail.Time(rapid.Int64Range(1, 1<<52).Draw(t, "now"))
		began := mail.Time(rapid.Int64Range(0, int64(now)).Draw(t, "began"))
		if at := NextAccountRetry(s, began, now); at < now || at > now.Add(s.Retry) {
			t.Fatalf("an attempt at %d is repeated at %d, now is %d", began, at, now)
		}
	})
}

func TestNextAttemptOfARoute(t *testing.T) {
	settings := DefaultSettings()
	now := mail.At(time.Date(2026, 1, 5, 8, 0, 0, 0, time.UTC))
	in := func(seconds time.Duration) mail.Time { return now.Add(seconds * time.Second) }
	ended := func(a Attempt) routeEvent {
		a.Began = cmp.Or(a.Began, now)
		a.Cause = cmp.Or(a.Cause, CauseTimer)
		a.Outcome = cmp.Or(a.Outcome, OutcomeDone)
		return routeEvent{kind: eventAttempt, attempt: &a}
	}
	var (
		unknown  routeContext
		online   = routeContext{lastLogin: in(-3600)}
		offline  = routeContext{lastLogin: in(-3600), offlineSince: in(-60)}
		outbound = routeContext{isOutbound: true}

		blank     RouteState
		deferring = RouteState{Failures: 2, RetryAt: in(600)}
		fast      = RouteState{Failing: true, Failures: 2, LastAttempt: now, Next: in(10), Cause: CauseFastRetry}
		slow      = RouteState{Failing: true, Failures: 2, LastAttempt: now, Next: in(1200), Cause: CauseTimer}
		exhausted = RouteState{Failing: true, Failures: 9, LastAttempt: now, Next: in(1200), Cause: CauseTimer}
		requested = RouteState{Next: now, Cause: CauseOperator}

		failed   = ended(Attempt{Outcome: OutcomeFailed})
		deferred = Progress{Deferred: true}
	)
	hosted := func(r RouteState) RouteState {
		r.WorksOffline = true
		return r
	}
	for name, c := range map[string]struct {
		state    RouteState
		event    routeEvent
		context  routeContext
		next     mail.Time
		cause    Cause
		failures int
	}{
		"failure without a sign of life": {blank, failed, unknown, in(1200), CauseTimer, 1},
		"first failure":                  {blank, failed, online, in(5), CauseFastRetry, 1},
		"third failure":                  {fast, failed, online, in(20), CauseFastRetry, 3},
		"failure after the series":       {exhausted, failed, online, in(1200), CauseTimer, 10},
		"failure while offline":          {fast, failed, offline, in(1200), CauseTimer, 3},
		"hosted failure while offline":   {hosted(fast), failed, offline, in(20), CauseFastRetry, 3},
		"outbound failure":               {RouteState{Failures: 1}, failed, outbound, in(600), CauseTimer, 2},
		"failure after a delivery": {exhausted, ended(Attempt{Outcome: OutcomeLost, Progress: Progress{Delivered: true}}),
			offline, in(5), CauseFastRetry, 1},
		"server rejects everything": {blank, ended(Attempt{Outcome: OutcomeFailed, HasProblem: true, Banner: "220"}),
			online, in(1200), CauseTimer, 1},
		"stalled at a login": {exhausted, ended(Attempt{Outcome: OutcomeLost, Began: in(-40)}),
			routeContext{lastLogin: in(-30)}, now, CauseFastRetry, 10},

		"no mail left":        {fast, ended(Attempt{Empty: true}), online, 0, CauseNone, 0},
		"stopped":             {blank, ended(Attempt{Unfinished: true}), online, now, CauseNew, 0},
		"regular retry":       {deferring, ended(Attempt{}), online, in(1200), CauseTimer, 0},
		"new mail delivered":  {deferring, ended(Attempt{Cause: CauseNew}), online, in(600), CauseTimer, 0},
		"message deferred":    {blank, ended(Attempt{Progress: Progress{EarlyRetry: in(300)}}), online, in(300), CauseFastRetry, 0},
		"route deferred":      {deferring, ended(Attempt{Progress: deferred}), online, in(20), CauseFastRetry, 3},
		"new mail deferred":   {deferring, ended(Attempt{Cause: CauseNew, Progress: deferred}), online, in(10), CauseFastRetry, 2},
		"outbound deferred":   {blank, ended(Attempt{EarliestRetry: in(7200)}), outbound, in(7200), CauseTimer, 0},
		"triggered before":    {requested, ended(Attempt{Due: now}), online, in(1200), CauseTimer, 0},
		"triggered meanwhile": {requested, ended(Attempt{}), online, now, CauseOperator, 0},

		"trigger":                {slow, routeEvent{kind: eventTrigger, cause: CauseETRN}, online, now, CauseETRN, 2},
		"less urgent trigger":    {requested, routeEvent{kind: eventTrigger, cause: CauseTimer}, online, now, CauseOperator, 0},
		"late trigger":           {slow, routeEvent{kind: eventLateTrigger, cause: CauseETRN, at: in(9)}, online, in(9), CauseETRN, 2},
		"new mail":               {slow, routeEvent{kind: eventNewMail}, online, in(60), CauseBackoff, 2},
		"new mail in the series": {fast, routeEvent{kind: eventNewMail}, online, in(10), CauseFastRetry, 2},
		"new mail while offline": {slow, routeEvent{kind: eventNewMail}, offline, in(1200), CauseTimer, 2},
		"new mail, hosted":       {hosted(slow), routeEvent{kind: eventNewMail}, offline, in(60), CauseBackoff, 2},
		"login":                  {exhausted, routeEvent{kind: eventLogin}, online, in(1200), CauseTimer, 0},
		"debounced login":        {slow, routeEvent{kind: eventDebouncedLogin}, online, in(10), CauseFastRetry, 2},
		"debounced login, idle":  {blank, routeEvent{kind: eventDebouncedLogin}, online, 0, CauseNone, 0},
		"logout":                 {fast, routeEvent{kind: eventLogout}, offline, in(1200), CauseTimer, 2},
		"logout, hosted":         {hosted(fast), routeEvent{kind: eventLogout}, offline, in(10), CauseFastRetry, 2},
		"ETRN in the series":     {fast, routeEvent{kind: eventETRN}, online, in(10), CauseFastRetry, 2},
		"ETRN after the series":  {exhausted, routeEvent{kind: eventETRN}, online, in(1200), CauseTimer, 0},
	} {
		c.context.Settings = &settings
		c.context.now = now
		got := c.state.after(c.event, &c.context)
		if got.Next != c.next || got.Cause != c.cause || got.Failures != c.failures {
			t.Errorf("%s: due in %v for %q after %d failures, want %v, %q, %d",
				name, got.Next.Sub(now), got.Cause, got.Failures, c.next.Sub(now), c.cause, c.failures)
		}
	}
}

func TestSilenceIsNoBanIfTheLineHasDropped(t *testing.T) {
	silence := Attempt{Began: 100, Progress: Progress{Concurrency: &Concurrency{RefusedAbove: 5, RefusedUntil: 900, WentSilent: true}}}
	for context, isStored := range map[routeContext]bool{{lastLogin: 90}: true, {lastLogin: 110}: false, {offlineSince: 110}: false} {
		context.hasBounds = true
		var r RouteState
		if r.recordFindings(&silence, &context); r.Concurrency.WentSilent != isStored {
			t.Errorf("with %+v, the route has %+v", context, r.Concurrency)
		}
	}
}
