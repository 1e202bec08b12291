package leasehold.spring;

import java.util.function.Supplier;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.spring.ExtendedLockConfigurationExtractor;
import net.javacrumbs.shedlock.spring.annotation.SchedulerLock;
import org.aopalliance.intercept.MethodInterceptor;
import org.springframework.aop.Advisor;
import org.springframework.aop.support.DefaultPointcutAdvisor;
import org.springframework.aop.support.annotation.AnnotationMatchingPointcut;
import org.springframework.core.Ordered;

/** Makes the advisor that wraps each {@code @SchedulerLock} method in a {@link LockedCall}. */
final class OutcomeAdvisor {
  /**
   * Just outside advice with the default order, such as that of {@code @Transactional}, so that a
   * commit that fails is a failure of the run.
   */
  private static final int ORDER = Ordered.LOWEST_PRECEDENCE - 1;

  private OutcomeAdvisor() {}

  static Advisor create(Supplier<ExtendedLockConfigurationExtractor> extractor) {
    MethodInterceptor advice =
        call -> {
          String name =
              extractor
                  .get()
                  .getLockConfiguration(call.getThis(), call.getMethod(), call.getArguments())
                  .map(LockConfiguration::getName)
                  .orElse("");
          return LockedCall.observe(name, call::proceed);
        };
    var methods = new AnnotationMatchingPointcut(null, SchedulerLock.class, true);
    var advisor = new DefaultPointcutAdvisor(methods, advice);
    advisor.setOrder(ORDER);
    return advisor;
  }
}
