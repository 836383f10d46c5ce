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

// excelPassword is with what Excel encrypts workbooks that are protected against changes only. It
// opens them without a question ([MS-XLS] 2.4.191).
const excelPassword = "VelvetSweatshop"

// isPassword reports whether a workbook opens with a password, by what its record FilePass says
// ([MS-XLS] 2.4.117, [MS-OFFCRYPTO] 2.3).
func isPassword(password string, b []byte) bool {
	number := func(at int) int { return int(binary.LittleEndian.Uint16(b[at:])) }
	switch {
	case len(b) == 4: // of Excel 5 and 95
		return number(2) == xorVerifier(password)
	case len(b) < 6:
		return false
	case number(0) == 0:
		return number(4) == xorVerifier(password)
	}
	if number(2) == 1 {
		return len(b) >= 54 && isRC4(inUTF16(password), b[6:22], b[22:54])
	}
	key, verifier := keyOf(password, b, 0), verifierOf(b)
	if key == nil {
		return false
	}
	out := decrypted(key, slices.Concat(verifier[20:36], verifier[40:60]))
	hash := sha1.Sum(out[:16])
	return bytes.Equal(hash[:], out[16:])
}

func inUTF16(s string) []byte {
	return []byte(strings.Join(strings.Split(s, ""), "\x00") + "\x00")
}

// cryptoHead is what stands before the header of the younger encryption, which tells its own length.
const cryptoHead = 14

// verifierOf is what follows that header: the salt behind its length, then a verifier and its hash,
// encrypted. nil: it is cut off.
func verifierOf(b []byte) []byte {
	if len(b) < cryptoHead {
		return nil
	}
	size := int64(binary.LittleEndian.Uint32(b[10:]))
	if size < 20 || size+cryptoHead+60 > int64(len(b)) {
		return nil
	}
	return b[size+cryptoHead:]
}

// keyOf is the key of a block ([MS-OFFCRYPTO] 2.3.5.2); nil: it is encrypted in another way.
func keyOf(password string, b []byte, block uint32) []byte {
	verifier := verifierOf(b)
	if verifier == nil {
		return nil
	}
	bits := binary.LittleEndian.Uint32(b[cryptoHead+16:])
	if bits == 0 {
		bits = 40
	}
	if bits > 128 {
		return nil
	}
	hash := sha1.Sum(slices.Concat(verifier[4:20], inUTF16(password)))
	hash = sha1.Sum(binary.LittleEndian.AppendUint32(hash[:], block))
	key := bytes.Clone(hash[:bits/8])
	if bits == 40 {
		key = append(key, make([]byte, 11)...)
	}
	return key
}

// xorVerifier is what the oldest encryption keeps of a password ([MS-OFFCRYPTO] 2.3.7.1).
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

// isRC4 tries a password on a verifier and its hash, encrypted one behind the other (2.3.6 there).
func isRC4(password, salt, verifier []byte) bool {
	hash := md5.Sum(password)
	hash = md5.Sum(bytes.Repeat(append(hash[:5:5], salt...), 16))
	hash = md5.Sum(append(hash[:5:5], 0, 0, 0, 0)) // of the first block
	out := decrypted(hash[:], verifier)
	hash = md5.Sum(out[:16])
	return bytes.Equal(hash[:], out[16:])
}

func decrypted(key, b []byte) []byte {
	out := make([]byte, len(b))
	c, err := rc4.NewCipher(key)
	if err == nil {
		c.XORKeyStream(out, b)
	}
	return out
}
