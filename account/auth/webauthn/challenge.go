package webauthn

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"time"

	"bsmtpd/mail"
)

// A challenge is stateless: it contains its issue time and is valid for ChallengeLifetime on every node that has
// the secret. Package users, which stores the passkeys, prevents replay. The layout is:
//
//	time, 8 bytes; random, 16 bytes; HMAC-SHA256 of both and of the purpose
const (
	ChallengeLifetime = 5 * time.Minute
	RandomBytes       = 16

	signedBytes    = 8 + RandomBytes
	challengeBytes = signedBytes + sha256.Size
	maxClockSkew   = time.Minute // between nodes
)

// NewChallenge returns a challenge that is valid only for purpose. secret is shared by the cluster.
func NewChallenge(secret []byte, purpose string, random [RandomBytes]byte, now mail.Time) []byte {
	payload := append(binary.BigEndian.AppendUint64(nil, uint64(now)), random[:]...)
	return append(payload, sign(secret, purpose, payload)...)
}

// VerifyChallenge returns the time at which a challenge was issued. It returns mail.Denied if the challenge is not
// signed with one of secrets, is for another purpose or has expired.
func VerifyChallenge(secrets [][]byte, purpose string, challenge []byte, now mail.Time) (mail.Time, error) {
	if len(challenge) == challengeBytes {
		issued := mail.Time(binary.BigEndian.Uint64(challenge))
		for _, secret := range secrets {
			if age := now.Sub(issued); hmac.Equal(sign(secret, purpose, challenge[:signedBytes]), challenge[signedBytes:]) && age >= -maxClockSkew && age <= ChallengeLifetime {
				return issued, nil
			}
		}
	}
	return 0, errRejected("the request has expired; try again")
}

// sign returns the HMAC of payload and purpose. It uses a derived key, because secret also signs other data.
func sign(secret []byte, purpose string, payload []byte) []byte {
	kdf := hmac.New(sha256.New, secret)
	kdf.Write([]byte("questions for passkeys"))
	h := hmac.New(sha256.New, kdf.Sum(nil))
	h.Write(payload)
	h.Write([]byte(purpose))
	return h.Sum(nil)
}
