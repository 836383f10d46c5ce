package msgauth

import (
	"io"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// arcSuite is a scenario in arc-validation.yml. Tests is not a map because some case names occur twice.
type arcSuite struct {
	Tests yaml.Node
	TXT   map[string]string `yaml:"txt-records"`
}

type arcCase struct{ Description, Message, CV string }

// arcDeviations are the cases, written for a draft, whose result differs under the final standard.
var arcDeviations = map[string]string{
	"ams_fields_c_na":    "without c= a signature is simple/simple (RFC 6376 section 3.5); this one was made relaxed/relaxed",
	"ams_fields_h_empty": "a signature must cover From (RFC 6376 section 5.4)",
}

func TestARCConformanceSuite(t *testing.T) {
	n := 0
	for _, s := range loadSuite[arcSuite](t, "arc-validation.yml") {
		z := newZone()
		for name, text := range s.TXT {
			z.txt[name] = []string{strings.ReplaceAll(text, " ", "")}
		}
		v := New(z, Settings{AuthservID: "mx.example.net"})
		for i := 0; i < len(s.Tests.Content); i += 2 {
			n++
			name := s.Tests.Content[i].Value
			t.Run(name, func(t *testing.T) {
				var c arcCase
				if err := s.Tests.Content[i+1].Decode(&c); err != nil {
					t.Fatal(err)
				}
				want := Result(strings.ToLower(strings.TrimSpace(c.CV)))
				if reason := arcDeviations[name]; reason != "" || want == "" { // want is empty if a seal has cv=fail
					want = Fail
				}
				p := v.Verify(t.Context(), Message{Open: func() io.Reader { return strings.NewReader(c.Message) }})
				if p.ARC.Result != want {
					t.Errorf("%s: %s (%s), want %s", c.Description, p.ARC.Result, p.ARC.Reason, want)
				}
			})
		}
	}
	if n < 157 {
		t.Errorf("there were only %d cases", n)
	}
}
