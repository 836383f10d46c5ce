package main

import "testing"

func TestWrongDeliveriesFailThePushScenario(t *testing.T) {
	for name, change := range map[string]func(*pushRound, *arrival){
		"duplicate":    func(r *pushRound, a *arrival) { r.recordArrival(*a) },
		"wrong server": func(_ *pushRound, a *arrival) { a.serverIP = "127.2.0.9" },
		"truncated":    func(_ *pushRound, a *arrival) { a.size-- },
		"without TLS":  func(_ *pushRound, a *arrival) { a.encrypted = false },
	} {
		r := &pushRound{startTLS: true, expected: map[int]int{0: 2}}
		a := arrival{to: accountAddress(0), serverIP: "127.1.0.9", size: pushMessageSize, encrypted: true}
		r.recordArrival(a)
		if r.err != nil {
			t.Fatal(r.err)
		}
		change(r, &a)
		r.recordArrival(a)
		if r.err == nil {
			t.Errorf("%s: the delivery was accepted", name)
		}
	}
}
