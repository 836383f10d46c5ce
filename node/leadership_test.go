package node

import (
	"fmt"
	"testing"
)

func TestALateSubscriberIsNotifiedOfLeadership(t *testing.T) {
	var l leaderNotifier
	var a, b []bool
	l.subscribe(func(on bool) { a = append(a, on) })
	l.set(true)
	l.subscribe(func(on bool) { b = append(b, on) })
	l.set(false)
	if fmt.Sprint(a, b) != "[true false] [true false]" {
		t.Fatal(a, b)
	}
}
