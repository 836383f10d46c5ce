package history

import "testing"

func TestUnconfirmedEventsAreLimitedAndLeaveTheMessageWaiting(t *testing.T) {
	f := newFixture(t)
	id := f.recordArrival(newAttempt("a@shop.example", "jansen", "info@jansen.example"))
	for range MaxUnconfirmed + 1 {
		f.recordEvents("jansen", id, Event{Kind: Unconfirmed})
	}
	if e := f.search(Query{Login: "jansen"})[0]; len(e.Events) != MaxUnconfirmed || e.State != StateWaiting {
		t.Errorf("%d events, state %s", len(e.Events), e.State)
	}
}
