package main

import (
	"archive/tar"
	"compress/gzip"
	_ "embed"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path"
	"strings"
)

// spamAssassinList selects the training messages of the SpamAssassin corpus. Each line has the name of a group, and
// then message numbers. The other messages are reserved for measuring.
//
//go:embed spamassassin.txt
var spamAssassinList string

// readSpamAssassin returns a function that reads messages from the npm archive of the SpamAssassin corpus. It returns
// those in list whose group starts with a prefix, in the order of the list.
func readSpamAssassin(list, prefix string) func(string) ([][]byte, error) {
	return func(archive string) (raw [][]byte, err error) {
		texts, err := readSpamAssassinTexts(archive, prefix)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", archive, err)
		}
		for line := range strings.Lines(list) {
			group, numbers, _ := strings.Cut(line, " ")
			if !strings.HasPrefix(group, prefix) {
				continue
			}
			for number := range strings.FieldsSeq(numbers) {
				text, ok := texts[group+"/"+number]
				if !ok {
					return nil, fmt.Errorf("%s has no message %s in %s", archive, number, group)
				}
				if strings.HasPrefix(text, "From ") { // an mbox separator
					_, text, _ = strings.Cut(text, "\n")
				}
				raw = append(raw, []byte(strings.ReplaceAll(text, "\r\n", "\n")))
			}
		}
		return raw, nil
	}
}

// readSpamAssassinTexts returns the messages of the groups with a prefix, by GROUP/NUMBER. The archive holds each as
// package/data/GROUP/NUMBER.MD5.json, converted to UTF-8.
func readSpamAssassinTexts(archive, prefix string) (map[string]string, error) {
	f, err := os.Open(archive)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	z, err := gzip.NewReader(f)
	if err != nil {
		return nil, err
	}
	texts := map[string]string{}
	for t := tar.NewReader(z); ; {
		h, err := t.Next()
		if err == io.EOF {
			return texts, nil
		}
		if err != nil {
			return nil, err
		}
		name := strings.TrimPrefix(h.Name, "package/data/")
		if !strings.HasPrefix(name, prefix) || path.Ext(name) != ".json" {
			continue
		}
		var entry struct{ Text string }
		if err := json.NewDecoder(t).Decode(&entry); err != nil {
			return nil, fmt.Errorf("%s: %w", h.Name, err)
		}
		key, _, _ := strings.Cut(name, ".")
		texts[key] = entry.Text
	}
}
