// Package fasthash makes password hashes that take almost no time to compute and verify.
package fasthash

import (
	"encoding/base64"
	"fmt"

	"github.com/xdg-go/scram"

	"bsmtpd/account/auth/pwhash"
)

// New returns a SCRAM-SHA-256 hash with one iteration. A login does not upgrade it. It is only for logins that send
// the password, because SCRAM clients require more iterations.
func New(password string) (pwhash.Hash, error) {
	const salt = "salt"
	client, err := scram.SHA256.NewClient("", password, "")
	if err != nil {
		return "", err
	}
	keys, err := client.GetStoredCredentialsWithError(scram.KeyFactors{Salt: salt, Iters: 1})
	if err != nil {
		return "", err
	}
	b64 := base64.StdEncoding.EncodeToString
	return pwhash.Hash(fmt.Sprintf("SCRAM-SHA-256$1:%s$%s:%s", b64([]byte(salt)), b64(keys.StoredKey), b64(keys.ServerKey))), nil
}
