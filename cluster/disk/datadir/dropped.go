package datadir

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"slices"
	"strings"
	"time"

	"bsmtpd/cluster/machine"
	"bsmtpd/host"
	"bsmtpd/mail"
)

const (
	droppedName     = "dropped.json"
	maxDroppedBytes = 64 << 10
)

// DroppedRecords records that a node has dropped damaged records. It is a file, because it must not
// depend on the damaged store.
type DroppedRecords struct {
	Count int       `json:"count"` // number of dropped key ranges
	Last  mail.Time `json:"last"`
	Kinds []string  `json:"kinds"`

	// ReplayDiffers means that replaying the whole log gives another state than this node has.
	ReplayDiffers bool `json:"replay_differs,omitempty"`
}

// LoadDropped reads the DroppedRecords file, if there is one. After an error it sets ReplayDiffers, which is the
// safe assumption.
func LoadDropped(h host.Host, dir string) (d DroppedRecords, err error) {
	data, err := host.ReadFile(h.FS, path.Join(dir, droppedName), maxDroppedBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return d, nil
	}
	if err == nil {
		err = json.Unmarshal(data, &d)
	}
	if err != nil {
		return DroppedRecords{ReplayDiffers: true}, fmt.Errorf("read %s: %w", droppedName, err)
	}
	return d, nil
}

// Add counts one more key range.
func (d *DroppedRecords) Add(e machine.Expendable, now mail.Time) {
	d.Count, d.Last, d.ReplayDiffers = d.Count+1, now, d.ReplayDiffers || !e.Isolated
	if !slices.Contains(d.Kinds, e.Name) {
		d.Kinds = append(slices.Clip(d.Kinds), e.Name)
	}
}

// Write replaces the file durably.
func (d DroppedRecords) Write(h host.Host, dir string) error {
	data, err := json.MarshalIndent(d, "", "  ")
	if err != nil {
		return err
	}
	return host.WriteFile(h.FS, path.Join(dir, droppedName), append(data, '\n'))
}

// String describes the dropped records for operators.
func (d DroppedRecords) String() string {
	return fmt.Sprintf("damaged records were dropped on this node (%s), most recently at %s", strings.Join(d.Kinds, ", "), d.Last.Std().Format(time.RFC3339))
}
