package leasehold.spring;

import java.lang.annotation.Retention;
import java.lang.annotation.RetentionPolicy;
import org.junit.jupiter.api.condition.EnabledIfEnvironmentVariable;

/** Marks a test that waits for several seconds, and so runs only with LEASEHOLD_FULL=1. */
@Retention(RetentionPolicy.RUNTIME)
@EnabledIfEnvironmentVariable(named = "LEASEHOLD_FULL", matches = "1")
@interface FullTierOnly {}
