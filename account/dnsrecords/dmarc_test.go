package dnsrecords_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"bsmtpd/account/dnsrecords"
	"bsmtpd/host"
)

// aliasZone is a zone that also has CNAME records, under keys of the form "CNAME NAME". The name may be a wildcard.
type aliasZone struct{ zone }

func (z aliasZone) TLSA(context.Context, string) ([]host.TLSA, bool, error) {
	return nil, false, errors.ErrUnsupported
}

func (z aliasZone) CNAME(_ context.Context, name string) (string, bool, error) {
	if z.zone["!CNAME "+name] != nil {
		return "", false, errors.New("server failure")
	}
	_, parent, _ := strings.Cut(name, ".")
	for _, owner := range []string{name, "*." + parent} {
		if target := z.zone["CNAME "+owner]; target != nil {
			return target[0], false, nil
		}
	}
	return name, false, nil
}

func TestDMARCRecordIsSuggestedOnlyIfNoneApplies(t *testing.T) {
	const own, parent = "_dmarc.shop.jansen.example", "_dmarc.jansen.example"
	const reject, none = "v=DMARC1; p=reject", "v=DMARC1; p=none"
	for name, c := range map[string]struct {
		zone zone
		want string // verdict, name and policy
	}{
		"nothing":           {zone{}, "missing " + own},
		"wildcard TXT":      {zone{own: {"v=spf1 include:_spf.dmarcian.example -all", "token=abc"}}, "missing " + own},
		"wildcard CNAME":    {zone{"CNAME *.jansen.example": {"jansen.example"}}, "missing " + own},
		"own":               {zone{own: {"token=abc", reject}, parent: {none, none}}, "published " + own + " reject"},
		"own and a typo":    {zone{own: {"v=dmarc1; p=none", reject}}, "published " + own + " reject"},
		"parent":            {zone{parent: {reject}}, "inherited " + parent + " reject"},
		"parent with sp":    {zone{parent: {reject + "; sp=quarantine"}}, "inherited " + parent + " quarantine"},
		"two":               {zone{own: {none, reject}, parent: {reject}}, "multiple " + own},
		"two at the parent": {zone{parent: {none, reject}}, "multiple " + parent},
		"wrong policy":      {zone{own: {"v=DMARC1; p=rejekt; rua=mailto:a@jansen.example"}}, "invalid " + own},
		"no policy":         {zone{own: {"v=DMARC1"}}, "invalid " + own},
		"no version":        {zone{own: {"p=reject"}}, "invalid " + own},
		"no semicolon":      {zone{own: {"v=DMARC1 p=reject"}}, "invalid " + own},
		"quoted":            {zone{own: {`"v=DMARC1; p=reject"`}}, "invalid " + own},
		"invalid parent":    {zone{parent: {"v=dmarc1; p=reject"}}, "invalid " + parent},
		"dangling CNAME":    {zone{"CNAME " + own: {"jansen.service.example"}}, "dangling-cname " + own},
		"dangling parent":   {zone{"CNAME " + parent: {"jansen.service.example"}}, "dangling-cname " + parent},
		"failure":           {zone{"!" + own: {}, parent: {reject}}, "unknown " + own},
		"parent's failure":  {zone{"!" + parent: {}}, "unknown " + own},
		"CNAME failure":     {zone{"!CNAME " + own: {}}, "unknown " + own},
	} {
		got := dnsrecords.ReadDMARC(t.Context(), aliasZone{c.zone}, "shop.jansen.example")
		if text := strings.TrimSpace(string(got.Verdict) + " " + got.Name + " " + got.Policy); text != c.want {
			t.Errorf("%s: got %q, want %q", name, text, c.want)
		}
		if record, ok := got.Suggested(); ok != strings.HasPrefix(c.want, "missing") {
			t.Errorf("%s: the suggestion is %+v", name, record)
		}
	}
}
