package etrn_test

import (
	"errors"
	"reflect"
	"strings"
	"testing"

	"bsmtpd/mail"
)

func TestATRNPushesRequestedDomains(t *testing.T) {
	for names, want := range map[string][]mail.Domain{
		"":                                nil, // all domains
		"example.org":                     {"example.org"},
		"myexample.org, mx.example.org":   {"myexample.org", "example.org"},
		"@shop.example.org,myexample.org": {"shop.example.org", "myexample.org"},
	} {
		t.Run(names, func(t *testing.T) {
			f := newFixture(t)
			push, err := f.service.ATRN(t.Context(), "alice", names)
			f.check(err)
			if !reflect.DeepEqual(f.pushes, []pushRequest{{"alice", want}}) {
				t.Errorf("pushes = %v, want one for alice with %q", f.pushes, want)
			}
			if push(nil, nil); !f.pushed {
				t.Error("Collect did not return the function from Push")
			}
			f.wantRequests(map[string]int{"atrn started": 1})
		})
	}
}

// No mail is sent if access to any of the domains is denied.
func TestATRNRejectsListWithAnotherAccountsDomain(t *testing.T) {
	f := newFixture(t)
	_, err := f.service.ATRN(t.Context(), "alice", "example.org,example.net")
	wantKind(t, "Collect", err, mail.Denied)
	if err != nil && !strings.Contains(err.Error(), "example.net") {
		t.Errorf("error %q does not name the rejected domain", err)
	}
	if len(f.pushes) != 0 {
		t.Errorf("pushes = %v, want none", f.pushes)
	}
}

func TestATRNDomainLimit(t *testing.T) {
	f := newFixture(t)
	hundred := strings.Repeat("example.org,", 99) + "example.org"
	_, err := f.service.ATRN(t.Context(), "alice", hundred)
	f.check(err)
	_, err = f.service.ATRN(t.Context(), "alice", hundred+",example.org")
	wantKind(t, "101 domains", err, mail.Invalid)
}

func TestATRNReturnsPushError(t *testing.T) {
	for kind, result := range map[mail.Kind]string{mail.NotFound: "nothing", mail.Conflict: "held", mail.Unavailable: "failed"} {
		t.Run(result, func(t *testing.T) {
			f := newFixture(t)
			f.pushErr = mail.Fail(kind, "push refused")
			if _, err := f.service.ATRN(t.Context(), "alice", ""); !errors.Is(err, f.pushErr) {
				t.Errorf("error = %v, want %v", err, f.pushErr)
			}
			f.wantRequests(map[string]int{"atrn " + result: 1})
			f.wantErrorLogged(result == "failed")
		})
	}
}
