package main

import (
	"encoding/base64"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

const messageHeader = "From: <" + sender + ">\r\nTo: <" + recipient + ">\r\nSubject: bench\r\nDate: Mon, 02 Jan 2006 15:04:05 +0000\r\n" +
	"Message-Id: <bench@src.example>\r\nContent-Type: application/octet-stream\r\nContent-Transfer-Encoding: base64\r\n\r\n"

// randomMessage returns a message of length bytes that ends in CRLF. The body is random data in base64, so that no
// server gains an advantage from compression.
func randomMessage(rng *rand.Rand, length int) string {
	const lineLen = 76
	var b strings.Builder
	b.Grow(length)
	b.WriteString(messageHeader)
	var raw [lineLen / 4 * 3]byte
	var encoded [lineLen]byte
	for b.Len() < length-2 {
		for i := 0; i < len(raw); i += 8 {
			v := rng.Uint64()
			for j := i; j < min(i+8, len(raw)); j++ {
				raw[j] = byte(v)
				v >>= 8
			}
		}
		base64.StdEncoding.Encode(encoded[:], raw[:])
		b.Write(encoded[:min(lineLen, length-2-b.Len())])
		if b.Len() < length-4 {
			b.WriteString("\r\n")
		}
	}
	return b.String() + "\r\n"
}

// messageFile returns the path of a message file for smtp-source, creating it on first use. The file has LF line
// endings, because smtp-source adds CRLF itself.
func (b *bench) messageFile(length int) (string, error) {
	file := filepath.Join(b.dir, "message-"+strconv.Itoa(length))
	if _, err := os.Stat(file); err == nil {
		return file, nil
	}
	msg := randomMessage(rand.New(rand.NewPCG(1, uint64(length))), length)
	return file, os.WriteFile(file, []byte(strings.ReplaceAll(msg, "\r\n", "\n")), 0o644)
}
