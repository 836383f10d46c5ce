package webauthn

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"time"

	"bsmtpd/mail"
)

// A question is good for some minutes, on every node that has the key, and nothing is kept of it: it says
// itself when it was asked. That it is answered once only is seen to by who keeps the passkeys.
//
//	time, 8 bytes; random, 16 bytes; HMAC-SHA256 of these and of what it is about
const (
	ChallengeLifetime = 5 * time.Minute
	RandomBytes       = 16

	signedBytes    = 8 + RandomBytes
	challengeBytes = signedBytes + sha256.Size
	maxClockSkew   = time.Minute // clocks of nodes differ
)

// NewChallenge makes a question. about is what its answer is good for; secret is the cluster's.
func NewChallenge(secret []byte, purpose string, random [RandomBytes]byte, now mail.Time) []byte {
	payload := append(binary.BigEndian.AppendUint64(nil, uint64(now)), random[:]...)
	return append(payload, sign(secret, purpose, payload)...)
}

// VerifyChallenge is when a question was asked. mail.Denied: it is none of ours, about something else, or too old.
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

// sign does not use the secret itself, for that signs other things, too.
func sign(secret []byte, purpose string, payload []byte) []byte {
	kdf := hmac.New(sha256.New, secret)
	kdf.Write([]byte("questions for passkeys"))
	h := hmac.New(sha256.New, kdf.Sum(nil))
	h.Write(payload)
	h.Write([]byte(purpose))
	return h.Sum(nil)
}
