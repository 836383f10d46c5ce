package simtest

import (
	"bytes"
	"context"
	"crypto/aes"
	"crypto/cipher"
	"crypto/ecdh"
	"crypto/hkdf"
	"crypto/hpke"
	"crypto/sha256"
	"encoding/base32"
	"encoding/binary"
	"encoding/hex"
	"io"
	"maps"
	"math/rand/v2"
	"path"
	"slices"
	"strings"

	"filippo.io/age"
	"golang.org/x/crypto/chacha20poly1305"

	"bsmtpd/account/mirror/catalog"
	"bsmtpd/api/client"
	"bsmtpd/host"
	"bsmtpd/internal/kv"
	"bsmtpd/node"
	"bsmtpd/node/config"
	"bsmtpd/spool"
)

// This file simulates an attacker who has an old backup and a node's disk. The attacker bypasses the server's
// checks and decrypts mirror copies directly, using only the format described in doc/design/mailbox.md.

// stolenBackup is a backup and the encrypted mirror copies extracted from it.
type stolenBackup struct {
	backup []byte
	copies []stolenCopy
}

type stolenCopy struct {
	key        catalog.Key
	hour       catalog.Hour
	ciphertext []byte
}

func (w *World) stealBackup() (s stolenBackup) {
	w.t.Helper()
	var b bytes.Buffer
	w.mustCallAPI("cluster backup", func(ctx context.Context, c *client.Client) error {
		_, err := c.Backup(ctx, &b, nil)
		return err
	})
	s.backup = bytes.Clone(b.Bytes())
	d := newDisk()
	d.setFree(diskBytes)
	_, err := node.Restore(host.Host{FS: d, Rand: func(name string) *rand.Rand { return w.random.stream("thief " + name) }}, config.Node{DataDir: dataDir, Name: "thief"}, &b, nil)
	w.must("restore a backup", err)
	db, err := kv.Open(path.Join(dataDir, "state"), kv.Options{FS: d, MustExist: true, Logger: fatalOnlyLogger{w}})
	w.must("open what was restored", err)
	defer db.Close()
	state := catalog.Reader{R: db}
	for m := range state.Mirrors("", nil, &err) {
		for c := range state.Copies(m.Ref(), &err) {
			r, err := spool.Reader{R: db}.OpenBody(c.Body)
			w.must("open a copy", err)
			data, err := io.ReadAll(r)
			w.must("read a copy", err)
			s.copies = append(s.copies, stolenCopy{m.Key, c.Hour, data})
		}
	}
	w.must("read what was restored", err)
	return s
}

// readAllFiles returns the contents of all files under dir on the node's disk, by path.
func (n *Node) readAllFiles(dir string) map[string][]byte {
	files := map[string][]byte{}
	names, _ := n.disk.List(dir)
	for _, name := range names {
		name = path.Join(dir, name)
		if info, err := n.disk.Stat(name); err == nil && info.IsDir() || name == logDirName {
			maps.Copy(files, n.readAllFiles(name))
		} else if data, err := host.ReadFile(n.disk, name, 1<<30); err == nil {
			files[name] = data
		}
	}
	return files
}

// decryptableMessages returns the numbers of the messages that can be decrypted with the password and the key parts
// now on n's disk.
func (s *stolenBackup) decryptableMessages(n *Node, password string) (messages []int) {
	for _, file := range n.readAllFiles(path.Join(dataDir, "mirror")) {
		for keyPart := range slices.Chunk(file, 84) {
			if len(keyPart) < 84 {
				continue
			}
			for _, c := range s.copies {
				if data := c.decrypt(keyPart, password); data != nil {
					messages = append(messages, numberFromData(data))
				}
			}
		}
	}
	return messages
}

func (c *stolenCopy) decrypt(keyPart []byte, password string) []byte {
	identity, _ := age.NewScryptIdentity(hex.EncodeToString(keyPart[16:48]) + password)
	r, err := age.Decrypt(bytes.NewReader(c.key.Wrapped), identity)
	if err != nil {
		return nil
	}
	data, _ := io.ReadAll(r)
	private, _ := age.ParseX25519Identity(string(data))
	k := hourIdentity{private, [32]byte(keyPart[48:80])}
	for h := catalog.Hour(binary.BigEndian.Uint64(keyPart[8:])); h < c.hour; h++ {
		k.secret = sha256.Sum256(k.secret[:])
	}
	if bytes.HasPrefix(c.ciphertext, []byte("bsmtpd/1")) {
		return k.decryptCompact(c.ciphertext)
	}
	if r, err = age.Decrypt(bytes.NewReader(c.ciphertext), k); err != nil {
		return nil
	}
	data, _ = io.ReadAll(r)
	return data
}

type hourIdentity struct {
	private *age.X25519Identity
	secret  [32]byte
}

func (k hourIdentity) Unwrap(stanzas []*age.Stanza) ([]byte, error) {
	key, _ := hkdf.Key(sha256.New, k.secret[:], []byte(stanzas[0].Args[0]), "bsmtpd-hour", 32)
	c, _ := chacha20poly1305.New(key)
	inner, err := c.Open(nil, make([]byte, 12), stanzas[0].Body, nil)
	if err != nil {
		return nil, err
	}
	return k.private.Unwrap([]*age.Stanza{{Type: "X25519", Args: stanzas[0].Args, Body: inner}})
}

func (k hourIdentity) decryptCompact(b []byte) []byte {
	bech32 := base32.NewEncoding("QPZRY9X8GF2TVDW0S3JN54KHCE6MUA7L").WithPadding(base32.NoPadding)
	raw, _ := bech32.DecodeString(strings.TrimPrefix(k.private.String(), "AGE-SECRET-KEY-1")[:52])
	private, _ := hpke.DHKEM(ecdh.X25519()).NewPrivateKey(raw)
	recipient, _ := hpke.NewRecipient(b[8:40], private, hpke.HKDFSHA256(), hpke.ExportOnly(), []byte("bsmtpd-ratchet"))
	exported, _ := recipient.Export("", 32)
	value := [32]byte(exported)
	for range b[40] {
		value = sha256.Sum256(value[:])
	}
	key, _ := hkdf.Key(sha256.New, value[:], k.secret[:], "bsmtpd/1", 32)
	block, _ := aes.NewCipher(key)
	c, _ := cipher.NewGCM(block)
	data, _ := c.Open(nil, b[41:53], b[53:], b[:41])
	return data
}
