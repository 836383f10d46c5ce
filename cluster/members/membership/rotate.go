package membership

import (
	"bsmtpd/cluster/members/pki"
	"bsmtpd/internal/kv"
	"bsmtpd/mail"
)

// RotateCA is the command that replaces the cluster CA. Afterward, the old CA's key can no longer be used to admit
// or impersonate a node. Existing members remain, because they are identified by their own keys.
type RotateCA struct {
	Cluster   string `cbor:"1,keyasint"`
	Authority []byte `cbor:"2,keyasint"` // output of pki.Authority.MarshalPEM
	By        string `cbor:"3,keyasint,omitempty"`
	Reason    string `cbor:"4,keyasint,omitempty"`
}

// RotateResult is the result of RotateCA.
type RotateResult struct {
	Tokens []string // IDs of the tokens revoked because they pin the old CA
}

// Check validates the new CA; see InitCluster.Check.
func (c RotateCA) Check() error {
	_, err := pki.ParseAuthority(c.Authority, c.Cluster)
	return err
}

// Apply stores the new CA and revokes all join tokens.
func (c RotateCA) Apply(tx kv.Tx) (res RotateResult, err error) {
	if err := requireCA(tx); err != nil {
		return res, err
	}
	var old authority
	if _, err := getRecord(tx, []byte(authorityKey), &old); mail.IgnoreUndecodable(err) != nil {
		return res, err
	} else if err == nil && old.Cluster != c.Cluster {
		return res, mail.Failf(mail.Conflict, "the CA belongs to cluster %.80s, but this is cluster %s", c.Cluster, old.Cluster)
	}
	if n := len(c.Authority); n == 0 || n > pki.MaxPEM {
		return res, invalidError("the cluster CA has %d bytes; expected 1 to %d", n, pki.MaxPEM)
	}
	if res.Tokens, err = revokeTokens(tx, func(pki.TokenRecord) bool { return true }); err != nil {
		return res, err
	}
	return res, tx.Set([]byte(authorityKey), kv.Encode(authority{Cluster: c.Cluster, PEM: c.Authority}))
}
