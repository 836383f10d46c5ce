package main

import (
	"crypto"
	"crypto/rsa"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"math/rand/v2"
	"strings"
)

// testMessage is a message and its envelope sender.
type testMessage struct {
	from string
	data string // ends in CRLF, without the end-of-data marker
}

// variedMessages returns n different messages that resemble personal and business mail from 200 domains. Half have
// an HTML alternative, and a third have a DKIM signature of the sender's domain.
func variedMessages(key *rsa.PrivateKey, n, length int) ([]testMessage, error) {
	rng := rand.New(rand.NewPCG(5, uint64(length)))
	out := make([]testMessage, n)
	for i := range out {
		domain := fmt.Sprintf("shop%d.example", rng.IntN(200))
		from := fmt.Sprintf("%s@%s", pick(rng, "anna", "peter", "service", "orders", "m.jansen"), domain)
		var err error
		if out[i], err = variedMessage(rng, key, i, from, recipient, length); err != nil {
			return nil, err
		}
	}
	return out, nil
}

// variedMessage returns a message of about length bytes. Its number i determines whether it has HTML and a signature.
func variedMessage(rng *rand.Rand, key *rsa.PrivateKey, i int, from, to string, length int) (testMessage, error) {
	_, domain, _ := strings.Cut(from, "@")
	header := fmt.Sprintf("From: %s <%s>\r\nTo: <%s>\r\nSubject: %s %d\r\nDate: Fri, 18 Dec 2026 %02d:%02d:00 +0100\r\nMessage-ID: <%x@%s>\r\nMIME-Version: 1.0\r\n",
		pick(rng, "Anna Jansen", "Peter Smit", "The workshop", "Customer service"), from, to,
		pick(rng, "Your order", "The drawings of Monday, part", "Invoice", "Re: delivery of machine", "Minutes of our meeting"), rng.IntN(100_000),
		rng.IntN(24), rng.IntN(60), rng.Uint64(), domain)
	body := randomProse(rng, length-len(header)-600, "", "\r\n\r\n")
	if i%2 == 1 {
		half := (length - len(header) - 900) / 2
		header += "Content-Type: multipart/alternative; boundary=\"=_part\"\r\n"
		body = "--=_part\r\nContent-Type: text/plain; charset=utf-8\r\n\r\n" + randomProse(rng, half, "", "\r\n\r\n") +
			"--=_part\r\nContent-Type: text/html; charset=utf-8\r\n\r\n<html><body>\r\n" + randomProse(rng, half, "<p>", "</p>\r\n") + "</body></html>\r\n--=_part--\r\n"
	} else {
		header += "Content-Type: text/plain; charset=utf-8\r\n"
	}
	signature := ""
	if i%3 == 0 {
		var err error
		if signature, err = signDKIM(key, domain, header, body); err != nil {
			return testMessage{}, err
		}
	}
	return testMessage{from, signature + header + "\r\n" + body}, nil
}

func pick(rng *rand.Rand, choices ...string) string { return choices[rng.IntN(len(choices))] }

// randomProse returns random paragraphs that total at least length bytes, each enclosed in prefix and suffix.
func randomProse(rng *rand.Rand, length int, prefix, suffix string) string {
	var b strings.Builder
	for b.Len() < length {
		b.WriteString(prefix)
		for range 2 + rng.IntN(3) {
			fmt.Fprintf(&b, "%s %s %s %s.\r\n",
				pick(rng, "Thank you for your letter; we", "On Monday Peter and I", "The people in the workshop", "As you asked, my colleagues", "After the holidays we"),
				pick(rng, "have sent", "looked at", "will bring", "must still finish", "found a better price for", "could not read"),
				pick(rng, "the drawings", "the second machine", "your order", "the invoice of last month", "a list of all addresses", "the parts for the pump"),
				pick(rng, "and call you about it tomorrow", "because the lorry was late", "with the minutes of the meeting", fmt.Sprintf("for %d euros", rng.IntN(9000)), "if nobody objects"))
		}
		b.WriteString(suffix)
	}
	return b.String()
}

// signDKIM returns a DKIM-Signature header field that uses simple canonicalization (RFC 6376 section 3.4).
func signDKIM(key *rsa.PrivateKey, domain, header, body string) (string, error) {
	sum := sha256.Sum256([]byte(strings.TrimRight(body, "\r\n") + "\r\n"))
	field := "DKIM-Signature: v=1; a=rsa-sha256; c=simple/simple; d=" + domain + "; s=bench;\r\n\th=From:To:Subject:Date:Message-ID;\r\n\tbh=" +
		base64.StdEncoding.EncodeToString(sum[:]) + ";\r\n\tb="
	signedHeaders := strings.Join(strings.SplitAfter(header, "\r\n")[:5], "") + field
	sum = sha256.Sum256([]byte(signedHeaders))
	b, err := rsa.SignPKCS1v15(nil, key, crypto.SHA256, sum[:])
	return field + base64.StdEncoding.EncodeToString(b) + "\r\n", err
}
