package msgauth

import (
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"bsmtpd/mail"
)

// spfSuite is a scenario of spf-rfc7208.yml.
type spfSuite struct {
	Description string
	Tests       map[string]struct {
		Description, Comment, Helo, Host, MailFrom string
		Result                                     stringList
	}
	ZoneData map[string][]yaml.Node
}

// stringList is a string or a list of them.
type stringList []string

func (l *stringList) UnmarshalYAML(n *yaml.Node) error {
	if n.Kind == yaml.ScalarNode {
		*l = stringList{n.Value}
		return nil
	}
	return n.Decode((*[]string)(l))
}

// spfZone builds a zone from the suite's records. Records of type SPF are served as TXT, unless the name has its
// own TXT records.
func spfZone(t *testing.T, data map[string][]yaml.Node) *zone {
	z := &zone{txt: map[string][]string{}, mx: map[string][]*net.MX{}, a: map[string][]netip.Addr{},
		ptr: map[string][]string{}, alias: map[string]string{}, timesOut: map[string]bool{}}
	for name, list := range data {
		name = strings.ToLower(name)
		var spf []string
		hasTXT := false
		for _, r := range list {
			if r.Kind == yaml.ScalarNode {
				z.timesOut[name] = r.Value == "TIMEOUT"
				continue
			}
			kind, value := r.Content[0].Value, r.Content[1]
			switch kind {
			case "A", "AAAA":
				z.a[name] = append(z.a[name], netip.MustParseAddr(value.Value))
			case "PTR":
				z.ptr[name] = append(z.ptr[name], value.Value)
			case "CNAME":
				z.alias[name] = value.Value
			case "MX":
				var pair []any
				if err := value.Decode(&pair); err != nil {
					t.Fatal(err)
				}
				z.mx[name] = append(z.mx[name], &net.MX{Pref: uint16(pair[0].(int)), Host: pair[1].(string)})
			case "TXT", "SPF":
				var parts stringList
				if err := value.Decode(&parts); err != nil {
					t.Fatal(err)
				}
				if kind == "SPF" {
					spf = append(spf, strings.Join(parts, ""))
					continue
				}
				hasTXT = true
				if value.Value != "NONE" {
					z.txt[name] = append(z.txt[name], strings.Join(parts, ""))
				}
			default:
				t.Fatalf("%s has a record %s", name, kind)
			}
		}
		if !hasTXT {
			z.txt[name] = append(z.txt[name], spf...)
		}
	}
	return z
}

// spfDeviations are the cases in which package spf deviates from the standard. Such records do not occur in
// practice.
var spfDeviations = map[string]string{
	"a-colon-domain":            "permerror", // it does not accept a slash in a name
	"a-colon-domain-ip4mapped":  "permerror",
	"mx-colon-domain":           "permerror",
	"mx-colon-domain-ip4mapped": "permerror",
	"p-macro-multiple":          "neutral", // it lacks the discouraged %{p} macro (RFC 7208 section 7.3)
}

func TestSPFConformanceSuite(t *testing.T) {
	n := 0
	for _, s := range loadSuite[spfSuite](t, "spf-rfc7208.yml") {
		v := New(spfZone(t, s.ZoneData), Settings{})
		for name, c := range s.Tests {
			n++
			t.Run(name, func(t *testing.T) {
				got := v.CheckSPF(t.Context(), netip.MustParseAddr(c.Host), c.Helo, mail.Address(c.MailFrom))
				if other := spfDeviations[name]; other != "" {
					c.Result = stringList{other}
				}
				if !slices.Contains(c.Result, string(got.Result)) {
					t.Errorf("%s: %s (%s), want %s", c.Description, got.Result, got.Reason, c.Result)
				}
			})
		}
	}
	if got := New(spfZone(t, nil), Settings{}).CheckSPF(t.Context(), netip.Addr{}, "pc", "anna@example.net"); got.Result != None {
		t.Errorf("result for an unknown client: %s", got.Result)
	}
	if n < 200 {
		t.Errorf("there were only %d cases", n)
	}
}
