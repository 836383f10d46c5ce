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

// maxSignedHeaders is the maximum number of names in a signature's h= tag.
const maxSignedHeaders = 1000

// Signature is the verification result of one DKIM signature (RFC 6376).
type Signature struct {
	Domain   mail.Domain // signing domain (d=); empty if malformed
	Selector string
	Result   Result
	Reason   string // why the result is not Pass

	sigPrefix string // start of b=, to distinguish signatures of the same domain
	fromCount int    // number of From headers that it covers
}

// signature is a DKIM-Signature or ARC-Message-Signature under verification.
//
// The tests cross-check DKIM results against go-msgauth. That library is not used here because it lacks ARC, does
// not report the selector, and does not distinguish weak signatures from invalid ones. It also buffers consecutive
// empty lines and copies them on every read: 16 MB of them take 12 s and 9 GB.
type signature struct {
	field
	tags
	domain, selector string
	algorithm        string
	headerNames      []string // signed headers (h=), in lower case
	simple           [2]bool  // whether the header and the body use simple canonicalization
	bodySum, sig     []byte
	bodyLength       int64 // signed octets of the canonical body (l=); -1 if there is no limit

	key     publicKey
	failure *failure // nil until a check fails
}

// parseSignature parses the tags common to DKIM and ARC signatures. The result is either complete or has failure
// set.
func parseSignature(f field, arrived time.Time) *signature {
	s := &signature{field: f, bodyLength: -1}
	t, err := parseTags(string(f.value()))
	if err != nil {
		s.failure = failf(PermError, "malformed signature: %v", err)
		return s
	}
	s.tags = t
	s.domain, s.selector, s.algorithm = parseSigner(t)
	s.headerNames = strings.Split(strings.ToLower(stripSpace(t.get("h"))), ":")
	s.failure = s.parse(arrived)
	return s
}

// parseSigner returns the d=, s= and a= tags. signer is empty if d= is not a valid domain.
func parseSigner(t tags) (signer, selector, algorithm string) {
	d, err := parseDomain(stripSpace(t.get("d")))
	if err != nil {
		d = ""
	}
	return string(d), strings.ToLower(stripSpace(t.get("s"))), stripSpace(t.get("a"))
}

func (s *signature) parse(arrived time.Time) *failure {
	for _, name := range []string{"a", "b", "bh", "d", "h", "s"} {
		if s.get(name) == "" {
			return failf(PermError, "signature has no %s= tag", name)
		}
	}
	switch {
	case s.domain == "":
		return failf(PermError, "invalid signing domain")
	case !isSelector(s.selector):
		return failf(PermError, "invalid selector")
	case len(s.headerNames) > maxSignedHeaders:
		return failf(Policy, "signature lists more than %d headers", maxSignedHeaders)
	case !slices.Contains(s.headerNames, "from"):
		return failf(PermError, "From header is not signed")
	}
	switch s.algorithm {
	case "rsa-sha256", "ed25519-sha256":
	case "rsa-sha1":
		return failf(Policy, "rsa-sha1 is no longer accepted (RFC 8301)")
	default:
		return failf(PermError, "unknown signature algorithm")
	}
	if l, ok := s.find("l"); ok {
		n, err := strconv.ParseUint(l, 10, 63)
		if err != nil {
			return failf(PermError, "invalid body length (l=)")
		}
		s.bodyLength = int64(n)
	}
	head, body, _ := strings.Cut(stripSpace(s.get("c")), "/")
	for i, c := range []string{head, body} {
		if c != "relaxed" && c != "simple" && c != "" {
			return failf(PermError, "unknown canonicalization (c=)")
		}
		s.simple[i] = c != "relaxed"
	}
	var err, err2 error
	s.bodySum, err = base64.StdEncoding.DecodeString(stripSpace(s.get("bh")))
	s.sig, err2 = base64.StdEncoding.DecodeString(stripSpace(s.get("b")))
	if err != nil || err2 != nil {
		return failf(PermError, "signature is not valid base64")
	}
	return s.checkTimes(arrived)
}

// checkTimes checks the syntax of the t= and x= tags, and that the signature had not expired on arrival.
func (s *signature) checkTimes(arrived time.Time) *failure {
	var timestamps [2]int64
	for i, name := range []string{"t", "x"} {
		if v, ok := s.find(name); ok {
			n, err := strconv.ParseUint(v, 10, 40) // twelve digits (RFC 6376 section 3.5)
			if err != nil {
				return failf(PermError, "invalid signature timestamp (%s=)", name)
			}
			timestamps[i] = int64(n)
		}
	}
	if timestamps[1] != 0 && arrived.Unix() > timestamps[1] {
		return failf(Fail, "signature expired")
	}
	return nil
}

func isSelector(s string) bool {
	_, err := mail.ParseDomain(s)
	return err == nil
}

// parseDKIM parses a DKIM-Signature header.
func parseDKIM(f field, arrived time.Time) *signature {
	s := parseSignature(f, arrived)
	if s.failure != nil && s.failure.result != Policy {
		return s
	}
	if s.get("v") != "1" {
		s.failure = failf(PermError, "unsupported signature version")
	}
	if i, ok := s.find("i"); ok && !s.matchesIdentity(i, true) {
		s.failure = failf(PermError, "identity (i=) does not match the signing domain")
	}
	if q, ok := s.find("q"); ok && !slices.Contains(strings.Split(stripSpace(q), ":"), "dns/txt") {
		s.failure = failf(PermError, "unsupported key query method (q=)")
	}
	return s
}

// matchesIdentity reports whether the domain of identity is the signing domain or, if allowed, a subdomain of it.
func (s *signature) matchesIdentity(identity string, allowSubdomain bool) bool {
	identity = stripSpace(identity)
	d, err := parseDomain(identity[strings.LastIndexByte(identity, '@')+1:])
	return err == nil && (string(d) == s.domain || allowSubdomain && strings.HasSuffix(string(d), "."+s.domain))
}

// fetchKeys looks up the public key of each signature. Uncached DNS lookups run concurrently.
func (v *Verifier) fetchKeys(ctx context.Context, list []*signature) {
	ctx, cancel := context.WithTimeout(ctx, v.settings.Timeout)
	defer cancel()
	var wg sync.WaitGroup
	for i, s := range list {
		if s.failure != nil {
			continue
		}
		fetch := func() { s.key, s.failure = v.lookupKey(ctx, s.selector, s.domain) }
		if i == len(list)-1 || v.dns.has(keyName(s.selector, s.domain)) {
			fetch()
		} else {
			wg.Go(fetch)
		}
	}
	wg.Wait()
}

// verifyHashes verifies the body hash and header signature of each entry in list. It reads the body only once.
func (v *Verifier) verifyHashes(ctx context.Context, h *Header, body io.Reader, list []*signature) {
	bufs, ok := v.bodyBuffers.Get().(*bodyBuffers)
	if !ok {
		bufs = new(bodyBuffers)
	}
	defer v.bodyBuffers.Put(bufs)
	var sums [2]*bodyHash // relaxed, simple
	var hashes []*bodyHash
	for _, s := range list {
		if i := canonIndex(s.simple[1]); s.failure == nil && sums[i] == nil {
			sums[i] = bufs.newHash(i == 0)
			hashes = append(hashes, sums[i])
		}
	}
	if len(hashes) == 0 {
		return
	}
	err := bufs.hashBody(ctx, body, hashes...)
	var sum [2][]byte
	for i, b := range sums {
		if b != nil {
			sum[i] = b.sum()
		}
	}
	names := h.index()
	for _, s := range list {
		switch {
		case s.failure != nil:
		case err == errHeaderTooLong:
			s.failure = failf(Policy, "header too long to verify")
		case err != nil:
			s.failure = failf(TempError, "the message could not be read")
		case s.bodyLength >= 0 && s.bodyLength < sums[canonIndex(s.simple[1])].length:
			// Appended content can replace what a mail client displays (RFC 6376 section 8.2).
			s.failure = failf(Policy, "signature covers only part of the body (l=)")
		case s.bodyLength > sums[canonIndex(s.simple[1])].length:
			s.failure = failf(Fail, "the body is shorter than the signed length (l=)")
		case !bytes.Equal(sum[canonIndex(s.simple[1])], s.bodySum):
			s.failure = failf(Fail, "body hash mismatch: the body was modified after signing")
		default:
			s.failure = s.key.verify(s.algorithm, s.headerSum(h, names), s.sig)
		}
	}
}

func canonIndex(simple bool) int {
	if simple {
		return 1
	}
	return 0
}

// headerIndex locates header fields by name. last gives the bottommost field with a name, and prev links each field
// to the previous one with the same name.
type headerIndex struct {
	last map[string]int
	prev []int // -1 if there is none
}

func (h *Header) index() headerIndex {
	idx := headerIndex{make(map[string]int, len(h.fields)), make([]int, len(h.fields))}
	for i, f := range h.fields {
		name := f.name()
		at, ok := idx.last[name]
		if !ok {
			at = -1
		}
		idx.prev[i], idx.last[name] = at, i
	}
	return idx
}

// headerSum returns the hash of the signed headers. Headers with the same name are taken from the bottom up (RFC
// 6376 section 5.4.2).
func (s *signature) headerSum(h *Header, idx headerIndex) []byte {
	next := make(map[string]int, len(s.headerNames)) // index of the next unused field with each name
	sum := sha256.New()
	buf := make([]byte, 0, 1<<10)
	for _, name := range s.headerNames {
		at, seen := next[name]
		if !seen {
			var present bool
			if at, present = idx.last[name]; !present {
				at = -1
			}
		}
		if at < 0 {
			next[name] = -1
			continue
		}
		next[name] = idx.prev[at]
		buf = appendField(buf[:0], h.fields[at], !s.simple[0])
		sum.Write(buf)
	}
	sum.Write(appendSignature(buf[:0], s.field, !s.simple[0]))
	return sum.Sum(nil)
}

// verifySignatures verifies a message's DKIM signatures and ARC chain.
func (v *Verifier) verifySignatures(ctx context.Context, h *Header, body io.Reader, dkim []field, arc arcHeaders, arrived time.Time) ([]Signature, ARC) {
	list := make([]*signature, 0, len(dkim)+1)
	for _, f := range dkim {
		list = append(list, parseDKIM(f, arrived))
	}
	chain, newest := arc.parse(arrived)
	if newest != nil {
		list = append(list, newest)
	}
	v.fetchKeys(ctx, list)
	for _, s := range list[:len(dkim)] {
		if i, ok := s.find("i"); ok && s.failure == nil && s.key.noSubdomains && !s.matchesIdentity(i, false) {
			s.failure = failf(PermError, "key does not allow subdomains (t=s)")
		}
	}
	v.verifyHashes(ctx, h, body, list)
	var out []Signature
	for _, s := range list[:len(dkim)] {
		out = append(out, s.result())
	}
	return out, v.verifyARC(ctx, chain, newest)
}

func (s *signature) result() Signature {
	prefix := s.get("b")
	prefix = stripSpace(prefix[:min(len(prefix), 20)])
	r := Signature{Domain: mail.Domain(s.domain), Selector: s.selector, Result: Pass, sigPrefix: prefix[:min(len(prefix), 8)]}
	if s.failure != nil {
		r.Result, r.Reason = s.failure.result, s.failure.reason
	}
	for _, n := range s.headerNames {
		if n == "from" {
			r.fromCount++
		}
	}
	return r
}
