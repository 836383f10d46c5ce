package recipient

import (
	"fmt"
	"testing"

	"bsmtpd/account/directory"
	"bsmtpd/account/relay"
	"bsmtpd/mail"
)

func TestEachHopNamesOnlyItsOwnDestinations(t *testing.T) {
	school := directory.Destination{Account: &directory.Account{Login: "school"}}
	anna := directory.Destination{Account: school.Account, User: &directory.Account{Login: "anna"}}
	bob := directory.Destination{Account: &directory.Account{Login: "club"}, User: &directory.Account{Login: "bob"}}
	via := []mail.Address{"team@school", "anna@school", "bob@club", "info@shop"}
	team := Result{Address: via[0], Destination: school, Expansion: &relay.Expansion{
		Targets: []relay.Target{{To: "bob@home", Via: via, Source: mail.ForwardSource{Login: "shop"}}},
		Users: []relay.Target{
			{To: via[1], Destination: anna, Via: via[:2], Source: mail.ForwardSource{Login: "school"}},
			{To: via[2], Destination: bob, Via: via[:3], Source: mail.ForwardSource{Login: "anna"}},
		},
	}}
	want := "[{school team@school [anna@school] false []} {anna anna@school [bob@club] false []} " +
		"{bob bob@club [info@shop] false []} {shop info@shop [bob@home] false []}]"
	if got := fmt.Sprint(team.Record().Hops); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	within := team.WithinAccount()
	want = "[{school team@school [anna@school] false []} {anna anna@school [] true [bob@club]}]"
	if got := fmt.Sprint(within.Record().Hops); got != want {
		t.Errorf("within the account: got %s, want %s", got, want)
	}
}

func TestAnotherCustomersDestinationsAreSkippedInTheirOwnHop(t *testing.T) {
	via := []mail.Address{"info@school", "info@club"}
	x := &relay.Expansion{
		Targets: []relay.Target{{To: "head@home", Via: via[:1], Source: mail.ForwardSource{Login: "school"}}},
		Steps:   map[mail.Address]relay.Step{via[0]: {Address: via[0], Account: "school"}, via[1]: {Address: via[1], Account: "club"}},
	}
	x.Skip("secret@shop", via)
	info := Result{Address: via[0], Account: &directory.Account{Login: "school"}, Expansion: x}
	want := "[{school info@school [head@home] false [info@club]}]"
	if got := fmt.Sprint(info.Record().Hops); got != want {
		t.Errorf("without a copy: got %s, want %s", got, want)
	}
	x.Targets = append(x.Targets, relay.Target{To: "bob@home", Via: via, Source: mail.ForwardSource{Login: "club"}})
	all := info.Only(func(relay.Target) bool { return true })
	want = "[{school info@school [head@home info@club] false []} {club info@club [bob@home] false [secret@shop]}]"
	if got := fmt.Sprint(all.Record().Hops); got != want {
		t.Errorf("with a copy: got %s, want %s", got, want)
	}
}
