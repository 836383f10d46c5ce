package simtest

import (
	"bytes"
	"context"
	"crypto/hkdf"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"io"
	"math/rand/v2"
	"path"
	"slices"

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

// Somebody has an old backup and a node's disk. He does not ask the product, which would say no: he has read
// doc/design/mailbox.md, and knows no more than stands there.

// loot is what a backup has of mirrors.
type loot struct {
	backup []byte
	copies []stolen
}

type stolen struct {
	key  catalog.Key
	hour catalog.Hour
	text []byte
}

func (w *World) steal() (l loot) {
	w.t.Helper()
	var b bytes.Buffer
	w.must("cluster backup", func(ctx context.Context, c *client.Client) error {
		_, err := c.Backup(ctx, &b, nil)
		return err
	})
	l.backup = bytes.Clone(b.Bytes())
	d := newDisk()
	d.setFree(diskBytes)
	_, err := node.Restore(host.Host{FS: d, Rand: func(name string) *rand.Rand { return w.chance.stream("thief " + name) }}, config.Node{DataDir: dataDir, Name: "thief"}, &b, nil)
	w.ok("restore a backup", err)
	db, err := kv.Open(path.Join(dataDir, "state"), kv.Options{FS: d, MustExist: true, Logger: hush{w}})
	w.ok("open what was restored", err)
	defer db.Close()
	rows := catalog.Reader{R: db}
	for m := range rows.Mirrors("", nil, &err) {
		for c := range rows.Copies(m.Ref(), &err) {
			r, err := spool.Reader{R: db}.OpenBody(c.Body)
			w.ok("open a copy", err)
			text, err := io.ReadAll(r)
			w.ok("read a copy", err)
			l.copies = append(l.copies, stolen{m.Key, c.Hour, text})
		}
	}
	w.ok("read what was restored", err)
	return l
}

// files are those below a folder of a computer, by name.
func (n *Computer) files(dir string) map[string][]byte {
	all := map[string][]byte{}
	names, _ := n.disk.List(dir)
	for _, name := range names {
		name = path.Join(dir, name)
		if info, err := n.disk.Stat(name); err == nil && info.IsDir() || name == logFolderName {
			for below, text := range n.files(name) {
				all[below] = text
			}
		} else if text, err := host.ReadFile(n.disk, name, 1<<30); err == nil {
			all[name] = text
		}
	}
	return all
}

// reads gives the numbers of the letters that open with a password and what is on a disk now.
func (l *loot) reads(n *Computer, password string) (letters []int) {
	for _, file := range n.files(path.Join(dataDir, "mirror")) {
		for part := range slices.Chunk(file, 84) {
			if len(part) < 84 {
				continue
			}
			for _, c := range l.copies {
				if text := c.open(part, password); text != nil {
					letters = append(letters, numberIn(text))
				}
			}
		}
	}
	return letters
}

func (c *stolen) open(part []byte, password string) []byte {
	by, _ := age.NewScryptIdentity(hex.EncodeToString(part[16:48]) + password)
	r, err := age.Decrypt(bytes.NewReader(c.key.Wrapped), by)
	if err != nil {
		return nil
	}
	text, _ := io.ReadAll(r)
	private, _ := age.ParseX25519Identity(string(text))
	k := picklock{private, [32]byte(part[48:80])}
	for h := catalog.Hour(binary.BigEndian.Uint64(part[8:])); h < c.hour; h++ {
		k.secret = sha256.Sum256(k.secret[:])
	}
	if r, err = age.Decrypt(bytes.NewReader(c.text), k); err != nil {
		return nil
	}
	text, _ = io.ReadAll(r)
	return text
}

type picklock struct {
	private *age.X25519Identity
	secret  [32]byte
}

func (k picklock) Unwrap(all []*age.Stanza) ([]byte, error) {
	key, _ := hkdf.Key(sha256.New, k.secret[:], []byte(all[0].Args[0]), "bsmtpd-hour", 32)
	c, _ := chacha20poly1305.New(key)
	inner, err := c.Open(nil, make([]byte, 12), all[0].Body, nil)
	if err != nil {
		return nil, err
	}
	return k.private.Unwrap([]*age.Stanza{{Type: "X25519", Args: all[0].Args, Body: inner}})
}
