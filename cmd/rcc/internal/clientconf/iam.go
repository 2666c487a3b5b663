package clientconf

import (
	"cmp"
	"context"
	"errors"
	"sync"

	"github.com/aws/aws-sdk-go-v2/aws"
	awsconfig "github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/credentials/processcreds"
	"github.com/aws/aws-sdk-go-v2/credentials/stscreds"
	"github.com/aws/aws-sdk-go-v2/service/sts"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	msk "github.com/twmb/franz-go/pkg/sasl/aws"
)

// configureIAM sets up AWS_MSK_IAM. The credentials are looked up at the first
// login.
func (l *loader) configureIAM(options jaasOptions) {
	provider := sync.OnceValues(func() (aws.CredentialsProvider, error) { return awsProvider(options) })
	m := iamMechanism{provider: provider}
	l.config.login = func(ctx context.Context) error {
		_, err := m.retrieve(ctx)
		return err
	}
	l.config.addOptions(kgo.SASL(m))
}

// awsProvider returns the SDK's default credential chain, modified by the options
// of IAMLoginModule.
func awsProvider(options jaasOptions) (aws.CredentialsProvider, error) {
	config, err := awsconfig.LoadDefaultConfig(context.Background(),
		awsconfig.WithSharedConfigProfile(options["awsProfileName"]),
		awsconfig.WithRegion(options["awsStsRegion"]), awsconfig.WithDefaultRegion("aws-global"))
	if err != nil || options["awsRoleArn"] == "" {
		return config.Credentials, err
	}
	if id := options["awsRoleAccessKeyId"]; id != "" {
		config.Credentials = credentials.NewStaticCredentialsProvider(id, options["awsRoleSecretAccessKey"], options["awsRoleSessionToken"])
	}
	return aws.NewCredentialsCache(stscreds.NewAssumeRoleProvider(sts.NewFromConfig(config), options["awsRoleArn"], func(role *stscreds.AssumeRoleOptions) {
		role.RoleSessionName = cmp.Or(options["awsRoleSessionName"], "rcc")
		if id := options["awsRoleExternalId"]; id != "" {
			role.ExternalID = &id
		}
	})), nil
}

// iamMechanism is franz-go's mechanism with the SDK's credentials. It reports
// local failures as a [LoginError].
type iamMechanism struct {
	provider func() (aws.CredentialsProvider, error)
}

func (iamMechanism) Name() string { return mechanismIAM }

func (m iamMechanism) Authenticate(ctx context.Context, host string) (sasl.Session, []byte, error) {
	c, err := m.retrieve(ctx)
	if err != nil {
		return nil, nil, err
	}
	auth := msk.Auth{AccessKey: c.AccessKeyID, SecretKey: c.SecretAccessKey, SessionToken: c.SessionToken}
	session, message, err := auth.AsManagedStreamingIAMMechanism().Authenticate(ctx, host)
	if err != nil {
		return nil, nil, &LoginError{Text: "cannot sign the IAM request: " + err.Error(), Hint: "set AWS_REGION to the cluster's region"}
	}
	return session, message, nil
}

func (m iamMechanism) retrieve(ctx context.Context) (c aws.Credentials, err error) {
	provider, err := m.provider()
	if err == nil {
		limited, cancel := context.WithTimeout(ctx, loginTimeout)
		defer cancel()
		c, err = provider.Retrieve(limited)
	}
	if err == nil || ctx.Err() != nil {
		return c, ctx.Err()
	}
	if _, ok := errors.AsType[*processcreds.ProviderError](err); ok { // quotes the output of the process
		err = errors.New("the profile's credential_process failed or printed no valid credentials")
	}
	return c, &LoginError{
		Text: "cannot get AWS credentials: " + err.Error(),
		Hint: "set AWS_PROFILE, or AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and check the options in " + saslJaasConfig,
	}
}
