package attachment

import (
	"bytes"
	"crypto/md5"
	"crypto/rc4"
	"crypto/sha1"
	"encoding/binary"
	"slices"
	"strings"
)

// excelDefaultPassword is the password with which Excel encrypts workbooks that are only write-protected. Excel
// opens them without prompting ([MS-XLS] 2.4.191).
const excelDefaultPassword = "VelvetSweatshop"

// verifyPassword reports whether password matches the verifier in the FilePass record b ([MS-XLS] 2.4.117,
// [MS-OFFCRYPTO] 2.3).
func verifyPassword(password string, b []byte) bool {
	uint16At := func(off int) int { return int(binary.LittleEndian.Uint16(b[off:])) }
	switch {
	case len(b) == 4: // Excel 5 and 95
		return uint16At(2) == xorVerifier(password)
	case len(b) < 6:
		return false
	case uint16At(0) == 0:
		return uint16At(4) == xorVerifier(password)
	}
	if uint16At(2) == 1 {
		return len(b) >= 54 && verifyRC4Password(asciiToUTF16(password), b[6:22], b[22:54])
	}
	key, verifier := deriveBlockKey(password, b, 0), encryptionVerifier(b)
	if key == nil {
		return false
	}
	out := decryptRC4(key, slices.Concat(verifier[20:36], verifier[40:60]))
	hash := sha1.Sum(out[:16])
	return bytes.Equal(hash[:], out[16:])
}

func asciiToUTF16(s string) []byte {
	return []byte(strings.Join(strings.Split(s, ""), "\x00") + "\x00")
}

// cryptoHeaderOffset is the offset of the RC4 CryptoAPI encryption header in a FilePass record. The four bytes
// before it hold the header's length.
const cryptoHeaderOffset = 14

// encryptionVerifier returns the part of a FilePass record after the encryption header: the length-prefixed salt,
// the encrypted verifier and its encrypted hash. It returns nil if the record is truncated.
func encryptionVerifier(b []byte) []byte {
	if len(b) < cryptoHeaderOffset {
		return nil
	}
	size := int64(binary.LittleEndian.Uint32(b[10:]))
	if size < 20 || size+cryptoHeaderOffset+60 > int64(len(b)) {
		return nil
	}
	return b[size+cryptoHeaderOffset:]
}

// deriveBlockKey derives the RC4 key for a block from a password and the FilePass record b ([MS-OFFCRYPTO]
// 2.3.5.2). It returns nil if the record describes another kind of encryption.
func deriveBlockKey(password string, b []byte, block uint32) []byte {
	verifier := encryptionVerifier(b)
	if verifier == nil {
		return nil
	}
	bits := binary.LittleEndian.Uint32(b[cryptoHeaderOffset+16:])
	if bits == 0 {
		bits = 40
	}
	if bits > 128 {
		return nil
	}
	hash := sha1.Sum(slices.Concat(verifier[4:20], asciiToUTF16(password)))
	hash = sha1.Sum(binary.LittleEndian.AppendUint32(hash[:], block))
	key := bytes.Clone(hash[:bits/8])
	if bits == 40 {
		key = append(key, make([]byte, 11)...)
	}
	return key
}

// xorVerifier returns the password verifier for XOR obfuscation, the oldest method ([MS-OFFCRYPTO] 2.3.7.1).
func xorVerifier(password string) int {
	v := 0
	for i := len(password); i >= 0; i-- {
		c := len(password)
		if i > 0 {
			c = int(password[i-1])
		}
		v = (v>>14&1 | v<<1&0x7FFF) ^ c
	}
	return v ^ 0xCE4B
}

// verifyRC4Password checks a password against verifier, which holds the encrypted verifier followed by its
// encrypted hash ([MS-OFFCRYPTO] 2.3.6).
func verifyRC4Password(password, salt, verifier []byte) bool {
	hash := md5.Sum(password)
	hash = md5.Sum(bytes.Repeat(append(hash[:5:5], salt...), 16))
	hash = md5.Sum(append(hash[:5:5], 0, 0, 0, 0)) // key for block 0
	out := decryptRC4(hash[:], verifier)
	hash = md5.Sum(out[:16])
	return bytes.Equal(hash[:], out[16:])
}

func decryptRC4(key, b []byte) []byte {
	out := make([]byte, len(b))
	c, err := rc4.NewCipher(key)
	if err == nil {
		c.XORKeyStream(out, b)
	}
	return out
}
