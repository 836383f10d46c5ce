package attachment

import (
	"bytes"
	"fmt"
	"strings"

	"github.com/bodgit/sevenzip"
)

// inspectSevenZip inspects the files in a 7z archive.
func (ins *Inspector) inspectSevenZip(f *file) error {
	data, err := ins.readAll(f)
	if err != nil {
		return err
	}
	return ins.inspectSevenZipData(f, data)
}

func (ins *Inspector) inspectSevenZipData(f *file, data []byte) error {
	head, err := readSevenZipHeader(data)
	// Archivers skip a damaged start and open the next archive.
	if err == errNoSevenZipHeader && !bytes.Contains(data[1:], []byte(sevenZipSignature)) && !bytes.Contains(data, []byte(rarSignature)) {
		return ins.truncatedOr(err)
	}
	if err != nil {
		return err
	}
	if head.empty {
		return nil
	}
	if head.files > ins.limits.Files {
		return ins.fileCountError()
	}
	r, err := sevenzip.NewReader(bytes.NewReader(data), int64(len(data)))
	if err != nil {
		return err
	}
	a := &archive{ins: ins, f: f}
	remaining := make([]int, len(head.folders)) // number of files left in each folder
	for _, member := range r.File {
		if member.UncompressedSize > 0 {
			remaining[member.Stream]++
		}
	}
	for _, member := range r.File {
		if strings.HasSuffix(member.Name, "/") && member.UncompressedSize == 0 {
			continue
		}
		folder := sevenZipFolder{}
		if member.UncompressedSize > 0 {
			folder = head.folders[member.Stream]
			remaining[member.Stream]--
		}
		if methodErr := folder.checkSupported(); methodErr != nil {
			err = a.reportUnreadable(member.Name, methodErr)
		} else {
			err = a.inspectSevenZipMember(member, folder.size > 0 && remaining[member.Stream] > 0)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkSupported returns an error if the folder is encrypted, needs too much memory or uses an unsupported method.
func (f *sevenZipFolder) checkSupported() error {
	switch {
	case f.encrypted:
		return errEncrypted
	case f.dictSize > maxDictionary:
		return errDictionaryTooLarge
	case f.unknownMethod != "":
		return unreadableError("7z method " + f.unknownMethod + " is not supported")
	}
	return nil
}

// inspectSevenZipMember inspects one file. If drain is set, it also reads the file to its end, because more files
// follow in the same compressed stream.
func (a *archive) inspectSevenZipMember(member *sevenzip.File, drain bool) error {
	r, err := member.Open()
	if err != nil {
		return a.reportUnreadable(member.Name, err)
	}
	defer r.Close()
	if err := a.inspectMember(member.Name, int64(min(member.UncompressedSize, 1<<62)), readAheadReader{r}); err != nil || !drain {
		return err
	}
	return asLimitError(a.ins.discard(r)) // other errors are reported for the next member
}

func (ins *Inspector) fileCountError() limitError {
	return limitError(fmt.Sprintf("the message has more than %d files", ins.limits.Files))
}
