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
		"two policies":      {zone{own: {reject + "; p=none"}}, "invalid " + own},
		"only reports":      {zone{own: {"v=DMARC1; rua=mailto:a@jansen.example"}}, "invalid " + own},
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
		if (got.Suggested == none) != strings.HasPrefix(c.want, "missing") {
			t.Errorf("%s: the suggestion is %q", name, got.Suggested)
		}
	}
}

func TestDMARCRecordMustBeWhereAllReceiversReadIt(t *testing.T) {
	const own, between, registered, suffix = "_dmarc.news.shop.jansen.co.uk", "_dmarc.shop.jansen.co.uk", "_dmarc.jansen.co.uk", "_dmarc.co.uk"
	const reject, reports = "v=DMARC1; p=reject", "; rua=mailto:a@jansen.co.uk"
	for name, c := range map[string]struct {
		zone zone
		want string // verdict, name, parent and suggestion
	}{
		"registered":         {zone{registered: {reject}}, "inherited " + registered},
		"between":            {zone{between: {reject + reports}}, "partial " + own + " " + between + " " + reject + reports},
		"between with sp":    {zone{between: {"v=DMARC1; p=none; sp=reject; aspf=s"}}, "partial " + own + " " + between + " " + reject + "; aspf=s"},
		"between and above":  {zone{between: {reject + "; psd=n"}, registered: {reject}}, "inherited " + between},
		"failure above":      {zone{between: {reject + "; psd=n"}, "!" + registered: {}}, "unknown " + own},
		"between and alias":  {zone{between: {reject}, "CNAME " + own: {"service.example"}}, "dangling-cname " + own},
		"listed suffix":      {zone{suffix: {reject + reports}}, "partial " + own + " " + suffix + " " + reject},
		"declared suffix":    {zone{registered: {reject + "; psd=y" + reports}}, "partial " + own + " " + registered + " " + reject},
		"below that suffix":  {zone{between: {reject}, registered: {reject + "; psd=y"}}, "inherited " + between},
		"own suffix":         {zone{own: {reject + "; psd=y"}}, "published " + own},
		"error at suffix":    {zone{suffix: {reject + "; rua=a@co.uk"}}, "partial " + own + " " + suffix + " " + reject},
		"harmless at suffix": {zone{registered: {reject}, suffix: {"v=DMARC1; psd=y"}}, "inherited " + registered},
		"hidden by suffix":   {zone{registered: {reject}, suffix: {"v=DMARC1"}}, "invalid " + suffix},
	} {
		d := dnsrecords.ReadDMARC(t.Context(), aliasZone{c.zone}, "news.shop.jansen.co.uk")
		if got := strings.TrimSpace(strings.Join([]string{string(d.Verdict), d.Name, d.Parent, d.Suggested}, " ")); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
