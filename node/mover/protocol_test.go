package mover

import (
	"strings"
	"testing"

	"bsmtpd/account/move"
	"bsmtpd/cluster/machine"
	"bsmtpd/cluster/move/transfer"
)

func TestParseURL(t *testing.T) {
	for text, want := range map[string]string{
		"https://mx2.example:8025":          "https://mx2.example:8025",
		" HTTPS://mx2.example:8025/api/v1/": "https://mx2.example:8025",
		"mx2.example:8025":                  "https://mx2.example:8025",
		"http://127.0.0.2:8025/":            "http://127.0.0.2:8025",
		"http://[::1]:8025":                 "http://[::1]:8025",
		"http://localhost:8025":             "http://localhost:8025",

		"http://mx2.example:8025":          "",
		"http://192.0.2.1":                 "",
		"http://localhost.example":         "",
		"https://root:hunter2@mx2.example": "",
		"https://mx2.example/portal":       "",
		"smtp://mx2.example":               "",
		"":                                 "",
	} {
		got, err := parseURL(text)
		if got != want || (err == nil) != (want != "") || err != nil && strings.Contains(err.Error(), "hunter2") {
			t.Errorf("parseURL(%q) = %q, %v; want %q", text, got, err, want)
		}
	}
}

func TestDestinationGetsOnlyOfferedBodies(t *testing.T) {
	offer := []transfer.Body{{ID: 1, Size: 10}, {ID: 3, Size: 30}}
	if err := checkOffered(offer[1:], offer); err != nil {
		t.Error(err)
	}
	if checkOffered([]transfer.Body{offer[0], {ID: 2, Size: 30}}, offer) == nil {
		t.Error("the body of another account would be sent")
	}
}

func TestMoveStopsIfTheSourceIsAheadOfTheDestination(t *testing.T) {
	const previous, current, unreported = machine.PreviousProtocol, machine.ProtocolVersion, 0
	for versions, want := range map[[2]int]bool{
		{previous, unreported}: false,
		{previous, current}:    false,
		{current, current}:     false,
		{current, previous}:    true,
		{current, unreported}:  true,
	} {
		if got := isAhead(versions[0], versions[1]); got != want {
			t.Errorf("from %d to %d: %v", versions[0], versions[1], got)
		}
	}
}

func FuzzCredential(f *testing.F) {
	f.Add("move:a1:s3cret:jansen")
	f.Add("move:a1:s3cret")
	f.Add("a1:s3cret:jansen")
	f.Fuzz(func(t *testing.T, token string) {
		if ref, secret, ok := parseCredential(token); ok && credential(&move.Outgoing{Ref: ref, Secret: secret}) != token {
			t.Errorf("%q was parsed as %+v with the secret %q", token, ref, string(secret))
		}
	})
}
