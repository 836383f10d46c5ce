package repository

// WithPackBytes returns o with another size at which a pack is full.
func (o CreateOptions) WithPackBytes(n int) CreateOptions {
	o.packBytes = n
	return o
}
