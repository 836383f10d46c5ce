package membership

import (
	"fmt"

	"bsmtpd/cluster/pki"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// RotateCA exchanges the authority: whoever has the key of the old one can make no node, and
// pass for none, any more. Members are known by their own keys, and stay.
type RotateCA struct {
	Cluster   string `cbor:"1,keyasint"`
	Authority []byte `cbor:"2,keyasint"` // pki.Authority.MarshalPEM
	By        string `cbor:"3,keyasint,omitempty"`
	Reason    string `cbor:"4,keyasint,omitempty"`
}

// RotateResult is the answer to Rotate.
type RotateResult struct {
	Tokens []string // ids of those that were withdrawn: they name the old authority
}

// Check says what is wrong with the authority: see Found.Check.
func (c RotateCA) Check() error {
	_, err := pki.ParseAuthority(c.Authority, c.Cluster)
	return err
}

// Apply writes the new authority, and withdraws all tokens.
func (c RotateCA) Apply(tx kv.Tx) (res RotateResult, err error) {
	if err := requireCA(tx); err != nil {
		return res, err
	}
	var old authority
	if _, err := getRecord(tx, []byte(authorityKey), &old); ignoreUndecodable(err) != nil {
		return res, err
	} else if err == nil && old.Cluster != c.Cluster {
		return res, mail.Fail(mail.Conflict, fmt.Sprintf("the CA belongs to cluster %.80s, but this is cluster %s", c.Cluster, old.Cluster))
	}
	if n := len(c.Authority); n == 0 || n > pki.MaxPEM {
		return res, invalidError("the cluster CA has %d bytes; expected 1 to %d", n, pki.MaxPEM)
	}
	if res.Tokens, err = revokeTokens(tx, func(pki.TokenRecord) bool { return true }); err != nil {
		return res, err
	}
	return res, tx.Set([]byte(authorityKey), kv.Encode(authority{Cluster: c.Cluster, PEM: c.Authority}))
}
