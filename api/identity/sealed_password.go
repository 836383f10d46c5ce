package identity

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/sha256"
	"time"

	"bsmtpd/account/auth/credentials"
	"bsmtpd/account/auth/users"
	"bsmtpd/internal/command"
	"bsmtpd/mail"
)

// Any node may serve a session, so a RADIUS password that is to be rechecked is stored in the session record. It is
// encrypted with a key derived from the session token, of which the server stores only a hash.

const (
	paddingBlockSize  = 64              // passwords are padded to a multiple of this, which hides their length
	paddingMarker     = 0x80            // separates a password from its padding (ISO/IEC 7816-4)
	endSessionTimeout = 3 * time.Second // for deleting a session whose password was rejected
)

// tokenCipher returns the cipher and nonce of a token. A token encrypts only one password, so the nonce can be fixed.
func tokenCipher(token string) (cipher.AEAD, []byte, error) {
	key, err := hkdf.Key(sha256.New, []byte(token), nil, "bsmtpd session password", 32)
	if err != nil {
		return nil, nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, nil, err
	}
	aead, err := cipher.NewGCM(block)
	if err != nil {
		return nil, nil, err
	}
	return aead, make([]byte, aead.NonceSize()), nil
}

// sealPassword encrypts a password for the session of a token. It returns nil for an empty password.
func sealPassword(token string, password credentials.Cleartext) ([]byte, error) {
	if password == "" {
		return nil, nil
	}
	aead, nonce, err := tokenCipher(token)
	if err != nil {
		return nil, err
	}
	padded := make([]byte, (len(password)/paddingBlockSize+1)*paddingBlockSize)
	padded[copy(padded, password)] = paddingMarker
	return aead.Seal(nil, nonce, padded, nil), nil
}

// OpenPassword reverses sealPassword.
func OpenPassword(token string, sealed []byte) (credentials.Cleartext, error) {
	if len(sealed) == 0 {
		return "", nil
	}
	aead, nonce, err := tokenCipher(token)
	if err != nil {
		return "", err
	}
	padded, err := aead.Open(nil, nonce, sealed, nil)
	end := bytes.LastIndexByte(padded, paddingMarker)
	if err != nil || end < 0 {
		return "", mail.Fail(mail.Denied, "the session record is corrupt; log in again")
	}
	return credentials.Cleartext(padded[:end]), nil
}

// RecheckSession returns mail.Denied if RADIUS no longer accepts the password that opened a session. It then deletes
// the session, so that it ends on all nodes.
func (h *SessionHandler) RecheckSession(ctx context.Context, session *users.Session, token string) error {
	password, err := OpenPassword(token, session.SealedPassword)
	if password == "" {
		return err
	}
	if err := h.Auth.Recheck(ctx, session.Principal.Account(), password, session.Since.Std()); mail.KindOf(err) != mail.Denied {
		return err
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), endSessionTimeout)
	defer cancel()
	if _, err := command.Propose(ctx, h.Store, users.EndSessions{Digest: session.Digest}); err != nil {
		h.Log.Warn("cannot delete a session after its RADIUS password changed; each node will reject it at its next recheck", "who", string(session.Principal), "error", err)
	}
	return PasswordChangedError()
}
