package host

import (
	"fmt"
	"io"
	"os"
	"os/user"

	"golang.org/x/sys/unix"
)

// OwnedFile is a file that somebody has put into a directory where everybody may.
type OwnedFile struct {
	io.ReadCloser
	UID  int    // its owner, who has written it
	User string // his name; empty: he has none
}

// OpenOwned is OpenPlain for files whose owner counts. One that has a second name is refused:
// whoever gave it that need not be its owner.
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
	d := &OwnedFile{ReadCloser: r, UID: int(st.Uid)}
	if u, err := user.LookupId(fmt.Sprint(st.Uid)); err == nil {
		d.User = u.Username
	}
	return d, nil
}

// OpenOwned gives all files to root.
func (m memFS) OpenOwned(name string) (*OwnedFile, error) {
	r, err := m.OpenRegular(name)
	if err != nil {
		return nil, err
	}
	return &OwnedFile{ReadCloser: r, User: "root"}, nil
}
