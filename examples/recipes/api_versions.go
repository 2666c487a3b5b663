package recipes

import (
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// olderAPIVersions is for a broker that mishandles an ApiVersions request that is too new for it.
func olderAPIVersions() kgo.Opt {
	versions := kversion.Stable()
	versions.SetMaxKeyVersion(kmsg.ApiVersions.Int16(), 2)
	return kgo.MaxVersions(versions)
}
