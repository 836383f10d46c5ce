package msgauth

import (
	"encoding/json"
	"io"
	"os/exec"
	"strings"
	"testing"
	"time"

	"bsmtpd/mail"
	"bsmtpd/test/tier"
)

// passedOn is a message that servers have passed on, each of which has checked and sealed it.
func passedOn(t *testing.T, z *zone, text string, by ...mail.Domain) string {
	t.Helper()
	for _, d := range by {
		z.txt["arc._domainkey."+string(d)] = []string{rsaRecord(&rsaKey().PublicKey)}
		a := New(z, Settings{Name: "mx." + string(d)})
		m := Message{Open: func() io.Reader { return strings.NewReader("Received: from a by mx." + string(d) + "; now\r\n" + text) }, Ours: 1,
			SPF: SPF{Result: Pass, Domain: "shop.example"}}
		p := a.Message(t.Context(), m)
		fields, err := (&Sealer{Domain: d, Selector: "arc", Key: rsaKey()}).Seal(t.Context(), m, &p, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(fields) {
			if len(line) > 200 || !strings.HasSuffix(line, "\r\n") {
				t.Fatalf("a line of the seal is %q", line)
			}
		}
		text = "Delivered-To: info@" + string(d) + "\r\n" + fields + "Received: from a by mx." + string(d) + "; now\r\n" + text
	}
	return text
}

func TestWhatServersSealOneAfterTheOtherPasses(t *testing.T) {
	z := records("nothing.example none")
	signed := sealed(t, letter, "first.example", "dmarc=pass header.from=shop.example")
	z.txt["s._domainkey.first.example"] = []string{rsaRecord(&rsaKey().PublicKey)}
	for _, text := range []string{letter, strings.Replace(letter, "X-Empty:", "DKIM-Signature: v=1; d=x.example\r\nDKIM-Signature: v=1; d=y.example\r\nX-Empty:", 1), "From: a@shop.example\r\n\r\n", signed} {
		sets := strings.Count(text, "ARC-Seal:")
		text = passedOn(t, z, text, "one.example", "two.example", "three.example")
		a := New(z, Settings{Name: "end.example", Sealers: []mail.Domain{"three.example", "two.example", "one.example", "first.example"}})
		check := func(text string) Chain {
			return a.Message(t.Context(), Message{Open: func() io.Reader { return strings.NewReader(text) }}).ARC
		}
		if c := check(text); c.Result != Pass || len(c.Sealers) != sets+3 {
			t.Errorf("%s: %s; %v for\n%s", c.Result, c.Words, c.Sealers, text)
		}
		if c := check(strings.Replace(text, "a@shop", "b@shop", 1) + "x"); c.Result != Fail {
			t.Errorf("a message that was changed: %+v", c)
		}
		if again := passedOn(t, z, text+"x", "four.example"); strings.Contains(again, "d=four.example") {
			t.Error("a broken chain was sealed once more")
		}
		arcverify(t, z, text)
	}
}

// arcverify asks dkimpy for a second opinion.
func arcverify(t *testing.T, z *zone, text string) {
	if tier.Pick(true, false, false) {
		return // the unit tier runs no other programs
	}
	const python = "/usr/bin/python3" // of the system, which has the package
	if exec.Command(python, "-c", "import dkim").Run() != nil {
		t.Log("dkimpy is not installed: apt-get install python3-dkim")
		return
	}
	keys, err := json.Marshal(z.txt)
	if err != nil {
		t.Fatal(err)
	}
	c := exec.Command(python, "-c", `
import dkim, json, sys
keys = json.loads(sys.argv[1])
print(dkim.arc_verify(sys.stdin.buffer.read(), dnsfunc=lambda name, timeout=5: keys[name.decode().rstrip(".")][0].encode()))
`, string(keys))
	c.Stdin = strings.NewReader(text)
	if out, err := c.CombinedOutput(); err != nil || !strings.HasPrefix(string(out), "(b'pass'") {
		t.Errorf("dkimpy says %s (%v) of\n%s", out, err, text)
	}
}
