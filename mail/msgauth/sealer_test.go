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

// forwardThrough returns msg after each of the hops has verified and sealed it.
func forwardThrough(t *testing.T, z *zone, msg string, hops ...mail.Domain) string {
	t.Helper()
	for _, d := range hops {
		z.txt["arc._domainkey."+string(d)] = []string{rsaRecord(&rsaKey().PublicKey)}
		v := New(z, Settings{AuthservID: "mx." + string(d)})
		m := Message{Open: func() io.Reader { return strings.NewReader("Received: from a by mx." + string(d) + "; now\r\n" + msg) }, PrependedHeaders: 1,
			SPF: SPF{Result: Pass, Domain: "shop.example"}}
		p := v.Verify(t.Context(), m)
		fields, err := (&Sealer{Domain: d, Selector: "arc", Key: rsaKey()}).Seal(t.Context(), m, &p, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		for line := range strings.Lines(fields) {
			if len(line) > 200 || !strings.HasSuffix(line, "\r\n") {
				t.Fatalf("a line of the seal is %q", line)
			}
		}
		msg = "Delivered-To: info@" + string(d) + "\r\n" + fields + "Received: from a by mx." + string(d) + "; now\r\n" + msg
	}
	return msg
}

func TestWhatServersSealOneAfterTheOtherPasses(t *testing.T) {
	z := newZone("nothing.example none")
	signed := addARCSet(t, sampleMessage, "first.example", "dmarc=pass header.from=shop.example")
	z.txt["s._domainkey.first.example"] = []string{rsaRecord(&rsaKey().PublicKey)}
	for _, msg := range []string{sampleMessage, strings.Replace(sampleMessage, "X-Empty:", "DKIM-Signature: v=1; d=x.example\r\nDKIM-Signature: v=1; d=y.example\r\nX-Empty:", 1), "From: a@shop.example\r\n\r\n", signed} {
		sets := strings.Count(msg, "ARC-Seal:")
		msg = forwardThrough(t, z, msg, "one.example", "two.example", "three.example")
		v := New(z, Settings{AuthservID: "end.example", TrustedSealers: []mail.Domain{"three.example", "two.example", "one.example", "first.example"}})
		check := func(msg string) ARC {
			return v.Verify(t.Context(), Message{Open: func() io.Reader { return strings.NewReader(msg) }}).ARC
		}
		if c := check(msg); c.Result != Pass || len(c.Sealers) != sets+3 {
			t.Errorf("%s: %s; %v for\n%s", c.Result, c.Reason, c.Sealers, msg)
		}
		if c := check(strings.Replace(msg, "a@shop", "b@shop", 1) + "x"); c.Result != Fail {
			t.Errorf("a message that was changed: %+v", c)
		}
		if again := forwardThrough(t, z, msg+"x", "four.example"); strings.Contains(again, "d=four.example") {
			t.Error("a broken chain was sealed once more")
		}
		arcverify(t, z, msg)
	}
}

// arcverify cross-checks the ARC chain with dkimpy.
func arcverify(t *testing.T, z *zone, msg string) {
	if tier.Pick(true, false, false) {
		return // the unit tier runs no other programs
	}
	const python = "/usr/bin/python3" // the system interpreter, which has the dkim package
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
	c.Stdin = strings.NewReader(msg)
	if out, err := c.CombinedOutput(); err != nil || !strings.HasPrefix(string(out), "(b'pass'") {
		t.Errorf("dkimpy says %s (%v) of\n%s", out, err, msg)
	}
}
