package msgauth

import (
	"bytes"
	"context"
	"crypto/sha256"

	"encoding/base64"
	"io"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"bsmtpd/mail"
)

// maxSigned is how many names of fields a signature may list.
const maxSigned = 1000

// Signature is what a DKIM signature says and whether it is right (RFC 6376).
type Signature struct {
	Domain   mail.Domain // that takes the responsibility; empty if it cannot be read
	Selector string
	Result   Result
	Words    string // why it does not pass

	start string // of its text, to tell it from others of the same domain
	froms int    // From fields that it covers
}

// signature is one that is being checked: a DKIM-Signature or an ARC-Message-Signature.
//
// The tests ask go-msgauth for a second opinion on DKIM. It does not do the work itself because
// it keeps no ARC, and knows neither the selector of a result nor what is too weak from what is
// wrong; and because it holds all empty lines of a text until another line comes, and copies
// them with each read: 16 MB of them take 12 s and 9 GB.
type signature struct {
	field
	tags
	domain, selector string
	algorithm        string
	names            []string // of the signed fields, in lower case
	simple           [2]bool  // how the header and the body are signed
	bodySum, text    []byte

	key   key
	fault *fault // nil as long as nothing is wrong
}

// readSignature reads what both kinds have in common. The result always has a fault or all
// that is needed.
func readSignature(f field) *signature {
	s := &signature{field: f}
	t, err := readTags(string(f.value()))
	if err != nil {
		s.fault = faulty(PermError, "malformed signature: %v", err)
		return s
	}
	s.tags = t
	s.domain, s.selector, s.algorithm = readNames(t)
	s.names = strings.Split(strings.ToLower(dense(t.get("h"))), ":")
	s.fault = s.read()
	return s
}

// readNames reads who has signed, with which key and how. A domain that is none is empty.
func readNames(t tags) (signer, selector, algorithm string) {
	d, err := domain(dense(t.get("d")))
	if err != nil {
		d = ""
	}
	return string(d), strings.ToLower(dense(t.get("s"))), dense(t.get("a"))
}

func (s *signature) read() *fault {
	for _, name := range []string{"a", "b", "bh", "d", "h", "s"} {
		if s.get(name) == "" {
			return faulty(PermError, "signature has no %s= tag", name)
		}
	}
	switch {
	case s.domain == "":
		return faulty(PermError, "invalid signing domain")
	case !isSelector(s.selector):
		return faulty(PermError, "invalid selector")
	case len(s.names) > maxSigned:
		return faulty(Policy, "signature lists more than %d headers", maxSigned)
	case !slices.Contains(s.names, "from"):
		return faulty(PermError, "From header is not signed")
	}
	switch s.algorithm {
	case "rsa-sha256", "ed25519-sha256":
	case "rsa-sha1":
		return faulty(Policy, "rsa-sha1 is no longer accepted (RFC 8301)")
	default:
		return faulty(PermError, "unknown signature algorithm")
	}
	if _, part := s.find("l"); part {
		return faulty(Policy, "signature covers only part of the body (l=)")
	}
	head, body, _ := strings.Cut(dense(s.get("c")), "/")
	for i, c := range []string{head, body} {
		if c != "relaxed" && c != "simple" && c != "" {
			return faulty(PermError, "unknown canonicalization (c=)")
		}
		s.simple[i] = c != "relaxed"
	}
	var err, err2 error
	s.bodySum, err = base64.StdEncoding.DecodeString(dense(s.get("bh")))
	s.text, err2 = base64.StdEncoding.DecodeString(dense(s.get("b")))
	if err != nil || err2 != nil {
		return faulty(PermError, "signature is not valid base64")
	}
	return s.times()
}

// times checks when it was made and how long it holds.
func (s *signature) times() *fault {
	var at [2]int64
	for i, name := range []string{"t", "x"} {
		if v, ok := s.find(name); ok {
			n, err := strconv.ParseUint(v, 10, 40) // twelve digits (RFC 6376 section 3.5)
			if err != nil {
				return faulty(PermError, "invalid signature timestamp (%s=)", name)
			}
			at[i] = int64(n)
		}
	}
	if at[1] != 0 && time.Now().Unix() > at[1] {
		return faulty(Fail, "signature expired")
	}
	return nil
}

func isSelector(s string) bool {
	_, err := mail.ParseDomain(s)
	return err == nil
}

// readDKIM reads a DKIM-Signature.
func readDKIM(f field) *signature {
	s := readSignature(f)
	if s.fault != nil && s.fault.result != Policy {
		return s
	}
	if s.get("v") != "1" {
		s.fault = faulty(PermError, "unsupported signature version")
	}
	if i, ok := s.find("i"); ok && !s.speaksFor(i, true) {
		s.fault = faulty(PermError, "identity (i=) does not match the signing domain")
	}
	if q, ok := s.find("q"); ok && !slices.Contains(strings.Split(dense(q), ":"), "dns/txt") {
		s.fault = faulty(PermError, "unsupported key query method (q=)")
	}
	return s
}

// speaksFor says whether the domain of an identity is the signature's, or one below it.
func (s *signature) speaksFor(identity string, below bool) bool {
	identity = dense(identity)
	d, err := domain(identity[strings.LastIndexByte(identity, '@')+1:])
	return err == nil && (string(d) == s.domain || below && strings.HasSuffix(string(d), "."+s.domain))
}

// keys asks for the keys of all, at the same time where DNS has to be asked.
func (a *Asker) keys(ctx context.Context, list []*signature) {
	ctx, cancel := context.WithTimeout(ctx, a.set.Time)
	defer cancel()
	var wg sync.WaitGroup
	for i, s := range list {
		if s.fault != nil {
			continue
		}
		ask := func() { s.key, s.fault = a.key(ctx, s.selector, s.domain) }
		if i == len(list)-1 || a.dns.knows(keyName(s.selector, s.domain)) {
			ask()
		} else {
			wg.Go(ask)
		}
	}
	wg.Wait()
}

// checkAll checks signatures of the message, which it reads once for all of them.
func checkAll(ctx context.Context, h *Header, body io.Reader, list []*signature) {
	var sums [2]*bodyHash // relaxed, simple
	var hashes []*bodyHash
	for _, s := range list {
		if i := index(s.simple[1]); s.fault == nil && sums[i] == nil {
			sums[i] = newBodyHash(i == 0)
			hashes = append(hashes, sums[i])
		}
	}
	if len(hashes) == 0 {
		return
	}
	err := hashBody(ctx, body, hashes...)
	var sum [2][]byte
	for i, b := range sums {
		if b != nil {
			sum[i] = b.sum()
		}
	}
	names := h.index()
	for _, s := range list {
		switch {
		case s.fault != nil:
		case err == errCut:
			s.fault = faulty(Policy, "header too long to verify")
		case err != nil:
			s.fault = faulty(TempError, "the message could not be read")
		case !bytes.Equal(sum[index(s.simple[1])], s.bodySum):
			s.fault = faulty(Fail, "body hash mismatch: the body was modified after signing")
		default:
			s.fault = s.key.check(s.algorithm, s.headerSum(h, names), s.text)
		}
	}
}

func index(simple bool) int {
	if simple {
		return 1
	}
	return 0
}

// places tells where the fields of a name are: the last one, and for each the one above it.
type places struct {
	last  map[string]int
	above []int // -1: none
}

func (h *Header) index() places {
	p := places{make(map[string]int, len(h.fields)), make([]int, len(h.fields))}
	for i, f := range h.fields {
		name := f.name()
		at, ok := p.last[name]
		if !ok {
			at = -1
		}
		p.above[i], p.last[name] = at, i
	}
	return p
}

// headerSum is the hash of the signed fields: of those with the same name the last one first
// (RFC 6376 section 5.4.2).
func (s *signature) headerSum(h *Header, p places) []byte {
	taken := make(map[string]int, len(s.names)) // the next place
	sum := sha256.New()
	buf := make([]byte, 0, 1<<10)
	for _, name := range s.names {
		at, again := taken[name]
		if !again {
			var there bool
			if at, there = p.last[name]; !there {
				at = -1
			}
		}
		if at < 0 {
			taken[name] = -1
			continue
		}
		taken[name] = p.above[at]
		buf = appendField(buf[:0], h.fields[at], !s.simple[0])
		sum.Write(buf)
	}
	sum.Write(appendSignature(buf[:0], s.field, !s.simple[0]))
	return sum.Sum(nil)
}

// signatures checks what a message is signed with: DKIM and ARC.
func (a *Asker) signatures(ctx context.Context, h *Header, body io.Reader, signed []field, seals sets) ([]Signature, Chain) {
	list := make([]*signature, 0, len(signed)+1)
	for _, f := range signed {
		list = append(list, readDKIM(f))
	}
	chain, newest := seals.read()
	if newest != nil {
		list = append(list, newest)
	}
	a.keys(ctx, list)
	for _, s := range list[:len(signed)] {
		if i, ok := s.find("i"); ok && s.fault == nil && s.key.exact && !s.speaksFor(i, false) {
			s.fault = faulty(PermError, "key does not allow subdomains (t=s)")
		}
	}
	checkAll(ctx, h, body, list)
	var out []Signature
	for _, s := range list[:len(signed)] {
		out = append(out, s.report())
	}
	return out, a.chain(ctx, chain, newest)
}

func (s *signature) report() Signature {
	start := s.get("b")
	start = dense(start[:min(len(start), 20)])
	r := Signature{Domain: mail.Domain(s.domain), Selector: s.selector, Result: Pass, start: start[:min(len(start), 8)]}
	if s.fault != nil {
		r.Result, r.Words = s.fault.result, s.fault.words
	}
	for _, n := range s.names {
		if n == "from" {
			r.froms++
		}
	}
	return r
}
