package neighbour

import "github.com/twmb/franz-go/pkg/kgo"

// Option puts a consumer in another process than the real one, so that parallel tests do not
// affect each other. kgo ignores it.
type Option struct {
	kgo.Opt
	Process *Process
}

// Option returns the option for the consumers of p.
func (p *Process) Option() Option { return Option{kgo.WithHooks(), p} }
