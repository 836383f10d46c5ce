package msgauth

import (
	"io"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// arcSuite is a scenario of arc-validation.yml. Some names of cases stand there twice.
type arcSuite struct {
	Tests yaml.Node
	TXT   map[string]string `yaml:"txt-records"`
}

type arcCase struct{ Description, Message, CV string }

// arcOtherwise are the cases that were written for a draft and that the standard decides
// otherwise.
var arcOtherwise = map[string]string{
	"ams_fields_c_na":    "without c= a signature is simple/simple (RFC 6376 section 3.5); this one was made relaxed/relaxed",
	"ams_fields_h_empty": "a signature must cover From (RFC 6376 section 5.4)",
}

func TestARCIsWhatOthersAgreedOn(t *testing.T) {
	n := 0
	for _, s := range suite[arcSuite](t, "arc-validation.yml") {
		z := records()
		for name, text := range s.TXT {
			z.txt[name] = []string{strings.ReplaceAll(text, " ", "")}
		}
		a := New(z, Settings{Name: "mx.example.net"})
		for i := 0; i < len(s.Tests.Content); i += 2 {
			n++
			name := s.Tests.Content[i].Value
			t.Run(name, func(t *testing.T) {
				var c arcCase
				if err := s.Tests.Content[i+1].Decode(&c); err != nil {
					t.Fatal(err)
				}
				want := Result(strings.ToLower(strings.TrimSpace(c.CV)))
				if why := arcOtherwise[name]; why != "" || want == "" { // it is empty where a seal says cv=fail
					want = Fail
				}
				p := a.Message(t.Context(), Message{Open: func() io.Reader { return strings.NewReader(c.Message) }})
				if p.ARC.Result != want {
					t.Errorf("%s: %s (%s), want %s", c.Description, p.ARC.Result, p.ARC.Words, want)
				}
			})
		}
	}
	if n < 157 {
		t.Errorf("there were only %d cases", n)
	}
}
