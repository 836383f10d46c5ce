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
