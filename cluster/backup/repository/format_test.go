package repository_test

import (
	"crypto/sha256"
	"flag"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"bsmtpd/cluster/backup/repository"
	"bsmtpd/cluster/disk/atrest"
	"bsmtpd/host"
	"bsmtpd/host/objstore"
)

var writeSample = flag.String("sample", "", "write a sample repository of the current format to this new directory")

// describe returns one line for each message of a backup.
func describe(backup int, messages mailSet) (lines string) {
	for _, id := range slices.Sorted(maps.Keys(messages)) {
		lines += fmt.Sprintf("%d %s %x\n", backup, id, sha256.Sum256([]byte(messages[id])))
	}
	return lines
}

// The sample has a plaintext backup, an encrypted one and an incremental one. It must stay readable, so never write
// it again; add another for a new format.
func TestFormat1StaysReadable(t *testing.T) {
	if *writeSample != "" {
		s, store, lines := newServer(t, atrest.Keyring{}), objstore.NewDir(host.MemFS(vfs.Default), *writeSample), ""
		for i := range 3 {
			s.add(2, 300)
			s.backup(store)
			lines += describe(i, s.mail)
			must(t, s.node.ApplyKeys(testKeyring(1), false))
		}
		must(t, os.WriteFile(*writeSample+".txt", []byte(lines), 0o644))
	}
	want, err := os.ReadFile("testdata/format1.txt")
	must(t, err)
	store := objstore.ReadOnly(objstore.NewDir(host.MemFS(vfs.Default), "testdata/format1"))
	r := open(t, store, testKeyring(1))
	result := verify(t, r)
	var got strings.Builder
	for i, b := range result.Backups {
		messages, err := readBackup(t.Context(), r, b.ID)
		must(t, err)
		got.WriteString(describe(i, messages))
		restore(t, store, testKeyring(1), b.ID, repository.RestoreOptions{}, messages)
	}
	if !result.OK() || got.String() != string(want) {
		t.Errorf("%+v\n%s", result, &got)
	}
}
