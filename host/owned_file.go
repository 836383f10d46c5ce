package host

import (
	"fmt"
	"io"
	"os"
	"os/user"

	"golang.org/x/sys/unix"
)

// OwnedFile is an open file from a world-writable directory, together with its owner.
type OwnedFile struct {
	io.ReadCloser
	UID  int    // the owner, who wrote the file
	User string // the owner's user name; empty if UID has none

	IsOwn bool // the owner is the user of this process
}

// OpenOwned implements FS. It rejects a file with several hard links, because a user other than the owner may have
// created the link.
func (f systemFS) OpenOwned(name string) (*OwnedFile, error) {
	r, err := f.OpenRegular(name)
	if err != nil {
		return nil, err
	}
	var st unix.Stat_t
	if err := unix.Fstat(int(r.(*os.File).Fd()), &st); err != nil || st.Nlink != 1 {
		r.Close()
		if err == nil {
			err = ErrNotRegular
		}
		return nil, err
	}
	d := &OwnedFile{ReadCloser: r, UID: int(st.Uid), IsOwn: int(st.Uid) == os.Geteuid()}
	if u, err := user.LookupId(fmt.Sprint(st.Uid)); err == nil {
		d.User = u.Username
	}
	return d, nil
}

// OpenOwned implements FS. It reports root as the owner of every file.
func (m memFS) OpenOwned(name string) (*OwnedFile, error) {
	r, err := m.OpenRegular(name)
	if err != nil {
		return nil, err
	}
	return &OwnedFile{ReadCloser: r, User: "root", IsOwn: true}, nil
}
