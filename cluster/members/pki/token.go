package pki

import (
	"bytes"
	"crypto/sha256"
	"crypto/subtle"
	"encoding/base64"
	"encoding/binary"
	"encoding/hex"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"bsmtpd/mail"
)

const (
	tokenPrefix   = "bsmtpd1_" // the digit is the version of the token format
	tokenIDBytes  = 8
	secretBytes   = 32
	checksumBytes = 4 // distinguishes a mistyped token from an unknown one

	tokenFixedBytes = 1 + tokenIDBytes + sha256.Size + secretBytes + 8 + checksumBytes // size without the cluster ID

	// maxTokenLen limits the length of an encoded token.
	maxTokenLen = len(tokenPrefix) + (tokenFixedBytes+maxName+2)*4/3

	// MaxUses limits the number of nodes that one token can admit.
	MaxUses = 100
)

// Token is a secret join token, which an operator creates on a member and copies to a new node.
type Token struct {
	Cluster string
	ID      string // identifies the TokenRecord; not secret
	CA      Fingerprint
	Secret  [secretBytes]byte
	Expires mail.Time // whole seconds
}

// TokenRecord is the cluster's record of a token. It is sufficient to verify the token, but not to reconstruct it.
type TokenRecord struct {
	ID      string     `cbor:"1,keyasint"`
	Hash    []byte     `cbor:"2,keyasint"` // SHA-256 hash of the token
	MaxUses int        `cbor:"3,keyasint"` // number of nodes that the token can admit
	Expires mail.Time  `cbor:"4,keyasint"`
	Used    []TokenUse `cbor:"5,keyasint,omitempty"` // nodes admitted so far, at most MaxUses
}

// TokenUse records a node that a token has admitted.
type TokenUse struct {
	Node string    `cbor:"1,keyasint"`
	Key  []byte    `cbor:"2,keyasint"` // fingerprint of its public key
	At   mail.Time `cbor:"3,keyasint"`
}

// NewToken generates a token that admits up to uses nodes until it expires, and the record to store for it.
func NewToken(random io.Reader, cluster string, ca Fingerprint, uses int, expires time.Time) (Token, TokenRecord, error) {
	if uses < 1 || uses > MaxUses {
		return Token{}, TokenRecord{}, mail.Failf(mail.Invalid, "a token cannot have %d uses; specify 1 to %d", uses, MaxUses)
	}
	if err := CheckCluster(cluster); err != nil {
		return Token{}, TokenRecord{}, err
	}
	if s := expires.Unix(); s <= 0 || s > maxUnixSeconds {
		return Token{}, TokenRecord{}, mail.Failf(mail.Invalid, "a token cannot expire at %s", expires)
	}
	t := Token{Cluster: cluster, CA: ca, Expires: mail.At(expires.Truncate(time.Second))}
	var id [tokenIDBytes]byte
	for _, b := range [][]byte{id[:], t.Secret[:]} {
		if _, err := io.ReadFull(random, b); err != nil {
			return Token{}, TokenRecord{}, fmt.Errorf("generate token: %w", err)
		}
	}
	t.ID = hex.EncodeToString(id[:])
	return t, TokenRecord{ID: t.ID, Hash: t.hash(), MaxUses: uses, Expires: t.Expires}, nil
}

// hash returns a hash of the whole token, so that no field can be altered. The secret is random and as long as the
// hash, so it needs neither a salt nor key stretching.
func (t Token) hash() []byte {
	sum := sha256.Sum256(append([]byte("bsmtpd join token\x00"), t.body()...))
	return sum[:]
}

func (t Token) body() []byte {
	b := append([]byte{byte(len(t.Cluster))}, t.Cluster...)
	id, _ := hex.DecodeString(t.ID) // NewToken and ParseToken produce valid hex
	b = append(b, id...)
	b = append(b, t.CA[:]...)
	b = append(b, t.Secret[:]...)
	return binary.BigEndian.AppendUint64(b, uint64(t.Expires.Std().Unix()))
}

// Text returns the encoded token, including the secret, for the operator to copy.
func (t Token) Text() string {
	b := t.body()
	sum := sha256.Sum256(b)
	return tokenPrefix + base64.RawURLEncoding.EncodeToString(append(b, sum[:checksumBytes]...))
}

// String describes the token without its secret, so that it is safe to print.
func (t Token) String() string { return fmt.Sprintf("token %s of cluster %s", t.ID, t.Cluster) }

// GoString keeps the secret out of %#v output.
func (t Token) GoString() string { return t.String() }

// ParseToken parses the output of Token.Text, ignoring surrounding white space.
func ParseToken(text string) (Token, error) {
	text = strings.TrimSpace(text)
	bad := func(problem string) (Token, error) {
		return Token{}, authError(BadToken, "the token %s; copy it exactly as \"bsmtpd cluster token\" printed it", problem)
	}
	rest, ok := strings.CutPrefix(text, tokenPrefix)
	switch {
	case text == "":
		return bad("is empty")
	case len(text) > maxTokenLen:
		return bad(fmt.Sprintf("is too long (%d characters)", len(text)))
	case !ok && strings.HasPrefix(text, "bsmtpd"):
		return bad("has an unsupported format, probably from a different bsmtpd version")
	case !ok:
		return bad("does not begin with " + tokenPrefix)
	}
	b, err := base64.RawURLEncoding.Strict().DecodeString(rest)
	if err != nil || strings.ContainsAny(rest, "\r\n") { // the base64 decoder ignores line breaks
		return bad("is mistyped or truncated")
	}
	if len(b) < tokenFixedBytes || len(b) != tokenFixedBytes+int(b[0]) {
		return bad("is truncated or too long")
	}
	body, checksum := b[:len(b)-checksumBytes], b[len(b)-checksumBytes:]
	if sum := sha256.Sum256(body); !bytes.Equal(sum[:checksumBytes], checksum) {
		return bad("is mistyped (checksum mismatch)")
	}
	var t Token
	body = body[1:]
	take := func(n int) []byte { out := body[:n]; body = body[n:]; return out }
	t.Cluster = string(take(int(b[0])))
	t.ID = hex.EncodeToString(take(tokenIDBytes))
	copy(t.CA[:], take(sha256.Size))
	copy(t.Secret[:], take(secretBytes))
	seconds := binary.BigEndian.Uint64(body)
	if seconds == 0 || seconds > maxUnixSeconds || CheckCluster(t.Cluster) != nil {
		return bad("has invalid contents")
	}
	t.Expires = mail.At(time.Unix(int64(seconds), 0))
	return t, nil
}

// maxUnixSeconds is the end of the year 9999. Later times have no portable representation.
const maxUnixSeconds = 253402300799

// Check returns an error if the token has expired. A new node calls it before contacting the cluster. The cluster
// checks its TokenRecord instead.
func (t Token) Check(now time.Time) error {
	if at := mail.At(now); at >= t.Expires {
		return expiredError(t.Expires, at)
	}
	return nil
}

func expiredError(expires, now mail.Time) error {
	return authError(TokenExpired, "the token expired at %s (the time is now %s); create a new one with \"bsmtpd cluster token\" on a member",
		expires.Std().Format(time.RFC3339), now.Std().Format(time.RFC3339))
}

// Redeem checks that t admits the node, and returns the record with the use added. r is the record stored under
// t.ID, and found reports whether there is one.
//
// A node may redeem a token again with the same key until the token expires, because the first reply may have been
// lost. Removing a node must therefore revoke the tokens that admitted it (see UsedBy), or the node could rejoin.
//
// The error reveals nothing about the record unless t has the correct secret.
func (r TokenRecord) Redeem(t Token, found bool, cluster, node string, key Fingerprint, now mail.Time) (TokenRecord, error) {
	if t.Cluster != cluster {
		return r, authError(BadToken, "the token is for cluster %s, but this is cluster %s; create one here with \"bsmtpd cluster token\", or join the other cluster", t.Cluster, cluster)
	}
	if !found || !r.Matches(t) {
		return r, authError(BadToken, "cluster %s does not recognize token %s, which is revoked or invalid; create a new one with \"bsmtpd cluster token\" on a member", cluster, t.ID)
	}
	if now >= r.Expires {
		return r, expiredError(r.Expires, now)
	}
	for _, u := range r.Used {
		if u.Node == node && bytes.Equal(u.Key, key[:]) {
			return r, nil
		}
	}
	if len(r.Used) >= r.MaxUses {
		last := r.Used[len(r.Used)-1]
		return r, authError(TokenExhausted, "token %s was already used by node %s at %s; create a new one with \"bsmtpd cluster token\" on a member",
			r.ID, last.Node, last.At.Std().Format(time.RFC3339))
	}
	r.Used = append(slices.Clone(r.Used), TokenUse{Node: node, Key: key[:], At: now})
	return r, nil
}

// Matches reports whether r is the record of t. The comparison covers all fields of t.
func (r TokenRecord) Matches(t Token) bool { return subtle.ConstantTimeCompare(r.Hash, t.hash()) == 1 }

// UsedBy reports whether the token has admitted the node.
func (r TokenRecord) UsedBy(node string) bool {
	return slices.ContainsFunc(r.Used, func(u TokenUse) bool { return u.Node == node })
}
