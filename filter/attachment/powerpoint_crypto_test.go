package attachment

import (
	"crypto/sha1"
	"encoding/binary"
	"strings"
	"testing"
)

// openEncryptedPPT reads the test document whose password is "hello".
func openEncryptedPPT(t *testing.T) (d *oleDocument, main *cfbEntry, edit int64) {
	cf, err := parseCFB(readTestdata(t, "Password_Protected-hello.ppt"))
	if err != nil {
		t.Fatal(err)
	}
	d = &oleDocument{ins: NewInspector(DefaultLimits()), f: &file{names: []string{"a.ppt"}}, cf: cf, storage: cf.root}
	user, err := d.ins.readStream(cf, cf.root.find("Current User"))
	if err != nil {
		t.Fatal(err)
	}
	return d, cf.root.find("PowerPoint Document"), int64(binary.LittleEndian.Uint32(user[16:]))
}

func TestAPresentationWithAKnownPasswordIsDecrypted(t *testing.T) {
	d, main, edit := openEncryptedPPT(t)
	if err := d.inspectEncryptedPPT(main, edit, "wrong"); err != errEncrypted {
		t.Errorf("with a wrong password: %v", err)
	}
	if err := d.inspectEncryptedPPT(main, edit, "hello"); err != nil {
		t.Errorf("with the right one: %v", err)
	}
	p := &encryptedPPT{d: d, r: d.cf.readerAt(main), offsets: map[uint32]int64{}}
	if err := p.readPersistDirectory(edit); err != nil {
		t.Fatal(err)
	}
	_, cryptInfo := p.readRecord(p.offsets[p.cryptSessionID], 4096)
	cryptInfo = append([]byte{1, 0}, cryptInfo...)
	head := make([]byte, pptRecordHeaderSize)
	if _, err := p.r.ReadAt(head, p.offsets[1]); err != nil {
		t.Fatal(err)
	}
	if kind := binary.LittleEndian.Uint16(decryptRC4(deriveBlockKey("hello", cryptInfo, 1), head)[2:]); kind != 0x03E8 {
		t.Errorf("the first part is a record of kind %#x, not the document", kind)
	}
}

// makeEncryptedPPT returns the streams of an encrypted presentation whose only part is the given compound file.
func makeEncryptedPPT(password, compound string) map[string]string {
	cryptInfo := u16(2) + u16(2) + u32(4) + u32(32) + strings.Repeat("\x00", 16) + u32(128) + strings.Repeat("\x00", 12)
	cryptInfo += u32(16) + strings.Repeat("s", 16)
	key := deriveBlockKey(password, []byte("\x01\x00"+cryptInfo+strings.Repeat("\x00", 40)), 0)
	verifier := strings.Repeat("v", 16)
	hash := sha1.Sum([]byte(verifier))
	encrypted := string(decryptRC4(key, []byte(verifier+string(hash[:]))))
	cryptInfo += encrypted[:16] + u32(20) + encrypted[16:]

	record := func(kind int, content string) string { return u16(0) + u16(kind) + u32(len(content)) + content }
	cryptSession := record(recordCryptSession, cryptInfo)
	part := string(decryptRC4(deriveBlockKey(password, []byte("\x01\x00"+cryptInfo), 7), []byte(record(recordOLEObject, compound))))
	directory := record(recordPersistDirectory, u32(7|1<<20)+u32(len(cryptSession))+u32(9|1<<20)+u32(0))
	edit := record(recordUserEdit, u32(0)+u32(0)+u32(0)+u32(len(cryptSession+part))+strings.Repeat("\x00", 12)+u32(9))
	return map[string]string{"PowerPoint Document": cryptSession + part + directory + edit,
		"Current User": u32(0) + u32(0) + u32(0) + u32(pptEncryptedToken) + u32(len(cryptSession+part+directory))}
}

func TestPresentationWithDefaultPasswordIsInspected(t *testing.T) {
	project := string(cfbBuilder{streams: makeVBAProject(map[string]string{"M": compressVBA("Attribute\nSub A()\nBeep\nEnd Sub")})}.bytes())
	wantUnordered(t, "a.pps", cfbBuilder{streams: makeEncryptedPPT(pptDefaultPassword, project)}.bytes(), "a.pps has macros in 1 module [old-macros]")
	wantUnordered(t, "a.pps", cfbBuilder{streams: makeEncryptedPPT("secret", project)}.bytes(), "a.pps is encrypted [encrypted-files]")
}
