package attachment

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/md5"
	"crypto/rc4"
	"crypto/sha256"
	"crypto/sha512"
	"encoding/binary"
	"io"
	"regexp"
	"strconv"
)

// Most encrypted PDF documents open without a password and only restrict printing or copying. Like PDF viewers,
// this file tries the empty password (ISO 32000-1, 7.6.3; ISO 32000-2, 7.6.4, for the later revisions).

var (
	pdfEncryptPattern       = regexp.MustCompile(`/Encrypt\s*(?:(\d+)\s+(\d+)\s+R|<<)`)
	pdfIDPattern            = regexp.MustCompile(`/ID\s*\[\s*(?:\(((?:\\[\s\S]|[^\\)])*)\)|<([0-9A-Fa-f\s]*)>)`)
	pdfEncryptNumberPattern = regexp.MustCompile(`/(R|P|Length)\s+(-?\d+)`)
	pdfEncryptStringPattern = regexp.MustCompile(`/(O|UE?)\s*(?:\(((?:\\[\s\S]|[^\\)])*)\)|<([0-9A-Fa-f\s]*)>)`)
	pdfPlainMetadataPattern = regexp.MustCompile(`/EncryptMetadata\s+false`)
)

// pdfEncryption holds the parameters from a document's encryption dictionary.
type pdfEncryption struct {
	revision, bits int
	permissions    uint32
	owner, user    []byte
	userKey        []byte
	id             []byte
	plainMetadata  bool
	aes            bool
	fileKey        []byte // file encryption key; nil if a password or certificate is required
}

// findPDFEncryption returns the encryption parameters of a document, or nil if it has no usable encryption
// dictionary.
func findPDFEncryption(data []byte) *pdfEncryption {
	off := -1
	for pos := range indexAll(data, "/Encrypt") {
		if pdfEncryptPattern.Match(data[pos:min(len(data), pos+64)]) { // skip longer names with this prefix
			off = pos
		}
	}
	if off < 0 {
		return nil
	}
	m := pdfEncryptPattern.FindSubmatchIndex(data[off:min(len(data), off+64)])
	begin := off + m[1]
	if m[2] >= 0 {
		head := string(data[off+m[2]:off+m[3]]) + " " + string(data[off+m[4]:off+m[5]]) + " obj"
		i := bytes.LastIndex(data, []byte(head))
		for i > 0 && data[i-1] >= '0' && data[i-1] <= '9' { // "145 0 obj" is not "45 0 obj"
			i = bytes.LastIndex(data[:i], []byte(head))
		}
		if i < 0 {
			return nil // the dictionary is missing, so no viewer can open the document
		}
		begin = i + len(head)
	}
	dict := data[begin:min(len(data), begin+maxPDFDictSize)]
	if !bytes.Contains(dict, []byte("/Standard")) {
		return &pdfEncryption{} // encrypted for the holder of a certificate
	}
	enc := parsePDFEncryption(dict)
	if len(enc.user) < 32 || len(enc.owner) < 32 {
		return nil // the dictionary is incomplete
	}
	if m := pdfIDPattern.FindSubmatch(data[max(0, off-maxPDFDictSize):min(len(data), off+maxPDFDictSize)]); m != nil {
		enc.id = decodePDFString(m[1], m[2])
	}
	if enc.hasEmptyPassword() {
		enc.fileKey = enc.deriveFileKey()
	}
	return enc
}

func parsePDFEncryption(dict []byte) *pdfEncryption {
	numbers, strs := map[string]int64{}, map[string][]byte{}
	for _, m := range pdfEncryptNumberPattern.FindAllSubmatch(dict, -1) {
		n, _ := strconv.ParseInt(string(m[2]), 10, 64)
		key := string(m[1])
		// A Length below 40 belongs to a crypt filter and is in bytes, so skip it.
		if _, ok := numbers[key]; !ok && (key != "Length" || n >= 40) {
			numbers[key] = n
		}
	}
	for _, m := range pdfEncryptStringPattern.FindAllSubmatch(dict, -1) {
		if key := string(m[1]); strs[key] == nil {
			strs[key] = decodePDFString(m[2], m[3])
		}
	}
	bits := numbers["Length"]
	switch {
	case numbers["R"] == 4:
		bits = 128
	case bits == 0 || numbers["R"] == 2:
		bits = 40
	}
	return &pdfEncryption{revision: int(numbers["R"]), bits: int(bits), permissions: uint32(numbers["P"]),
		owner: strs["O"], user: strs["U"], userKey: strs["UE"], aes: bytes.Contains(dict, []byte("/AESV")), plainMetadata: pdfPlainMetadataPattern.Match(dict)}
}

// pdfPasswordPadding is the standard string that pads a password to 32 bytes.
const pdfPasswordPadding = "\x28\xBF\x4E\x5E\x4E\x75\x8A\x41\x64\x00\x4E\x56\xFF\xFA\x01\x08\x2E\x2E\x00\xB6\xD0\x68\x3E\x80\x2F\x0C\xA9\xFE\x64\x53\x69\x7A"

// hasEmptyPassword reports whether the empty password opens the document.
func (p *pdfEncryption) hasEmptyPassword() bool {
	if p.revision >= 5 {
		return len(p.user) >= 48 && len(p.userKey) >= 32 && bytes.Equal(p.hash(p.user[32:40]), p.user[:32])
	}
	if p.bits > 128 || p.revision < 2 {
		return false
	}
	key := p.deriveFileKey()
	if p.revision == 2 {
		return bytes.HasPrefix([]byte(pdfPasswordPadding), pdfRC4(key, p.user))
	}
	sum := md5.Sum(append([]byte(pdfPasswordPadding), p.id...))
	data := sum[:]
	for i := range 20 {
		roundKey := bytes.Clone(key)
		for j := range roundKey {
			roundKey[j] ^= byte(i)
		}
		data = pdfRC4(roundKey, data)
	}
	return bytes.Equal(data, p.user[:16])
}

// hash returns the salted hash of the empty password for revision 5 or later.
func (p *pdfEncryption) hash(salt []byte) []byte {
	sum := sha256.Sum256(salt)
	if p.revision == 5 {
		return sum[:]
	}
	return pdfHashR6(sum[:])
}

// deriveFileKey returns the file key for the empty password. Up to revision 4 the key is derived from the password
// (algorithm 2). From revision 5 on it is decrypted with the password (algorithm 2.A).
func (p *pdfEncryption) deriveFileKey() []byte {
	if p.revision >= 5 {
		out := bytes.Clone(p.userKey[:32])
		block, err := aes.NewCipher(p.hash(p.user[40:48]))
		if err != nil {
			return nil
		}
		cipher.NewCBCDecrypter(block, make([]byte, aes.BlockSize)).CryptBlocks(out, out)
		return out
	}
	data := append([]byte(pdfPasswordPadding), p.owner[:32]...)
	data = binary.LittleEndian.AppendUint32(data, p.permissions)
	data = append(data, p.id...)
	if p.revision >= 4 && p.plainMetadata {
		data = append(data, 0xFF, 0xFF, 0xFF, 0xFF)
	}
	sum := md5.Sum(data)
	if p.revision >= 3 {
		for range 50 {
			sum = md5.Sum(sum[:p.bits/8])
		}
	}
	return sum[:p.bits/8]
}

func pdfRC4(key, data []byte) []byte {
	c, err := rc4.NewCipher(key)
	if err != nil {
		return nil
	}
	out := make([]byte, len(data))
	c.XORKeyStream(out, data)
	return out
}

// pdfHashR6 computes the revision 6 hash of the empty password from the initial SHA-256 digest (algorithm 2.B).
func pdfHashR6(sum []byte) []byte {
	for round := 0; ; round++ {
		data := bytes.Repeat(sum, 64)
		block, err := aes.NewCipher(sum[:16])
		if err != nil {
			return nil
		}
		cipher.NewCBCEncrypter(block, sum[16:32]).CryptBlocks(data, data)
		total := 0
		for _, c := range data[:16] {
			total += int(c)
		}
		switch total % 3 {
		case 0:
			digest := sha256.Sum256(data)
			sum = digest[:]
		case 1:
			digest := sha512.Sum384(data)
			sum = digest[:]
		case 2:
			digest := sha512.Sum512(data)
			sum = digest[:]
		}
		if round >= 63 && int(data[len(data)-1]) <= round-31 { // the standard counts completed rounds: round+1
			return sum[:32]
		}
	}
}

// objectKey returns the encryption key for one object (algorithm 1).
func (p *pdfEncryption) objectKey(o pdfObjectID) []byte {
	if p.revision >= 5 {
		return p.fileKey
	}
	data := append(bytes.Clone(p.fileKey), byte(o.number), byte(o.number>>8), byte(o.number>>16), byte(o.generation), byte(o.generation>>8))
	if p.aes {
		data = append(data, "sAlT"...)
	}
	sum := md5.Sum(data)
	return sum[:min(len(sum), len(p.fileKey)+5)]
}

// decryptStream returns a reader that decrypts the stream of object o. If p is nil, it returns r.
func (p *pdfEncryption) decryptStream(o pdfObjectID, r io.Reader) io.Reader {
	if p == nil {
		return r
	}
	if p.aes {
		block, err := aes.NewCipher(p.objectKey(o))
		if err != nil {
			return r
		}
		return &cbcReader{r: r, block: block}
	}
	c, err := rc4.NewCipher(p.objectKey(o))
	if err != nil {
		return r
	}
	return cipher.StreamReader{S: c, R: r}
}

// decryptString decrypts a string in object o. If p is nil, it returns data.
func (p *pdfEncryption) decryptString(o pdfObjectID, data []byte) []byte {
	if p == nil {
		return data
	}
	out, _ := io.ReadAll(p.decryptStream(o, bytes.NewReader(data)))
	return out
}

// cbcReader decrypts AES-CBC data whose first block is the IV. It removes the final padding of up to 16 bytes, each
// of which holds the padding length.
type cbcReader struct {
	r     io.Reader
	block cipher.Block
	mode  cipher.BlockMode
	next  []byte // ciphertext read ahead, to detect the last block
	out   []byte // plaintext not yet returned
}

func (c *cbcReader) Read(p []byte) (int, error) {
	if c.mode == nil {
		iv := make([]byte, aes.BlockSize)
		if _, err := io.ReadFull(c.r, iv); err != nil {
			return 0, io.EOF
		}
		c.mode = cipher.NewCBCDecrypter(c.block, iv)
		c.fill()
	}
	for len(c.out) == 0 {
		if len(c.next) == 0 {
			return 0, io.EOF
		}
		data := c.next
		c.mode.CryptBlocks(data, data)
		if c.fill(); len(c.next) == 0 {
			if padLen := int(data[len(data)-1]); padLen <= aes.BlockSize {
				data = data[:len(data)-padLen]
			}
		}
		c.out = data
	}
	n := copy(p, c.out)
	c.out = c.out[n:]
	return n, nil
}

// fill reads more ciphertext into c.next, in whole blocks.
func (c *cbcReader) fill() {
	next := make([]byte, headSize)
	n, _ := io.ReadFull(c.r, next)
	c.next = next[:n-n%aes.BlockSize]
}
